#include "storage/due/due_store.h"

#include <utility>

#include "tarrymq/runtime/invariant.h"

namespace tarry {
namespace {

constexpr uint8_t kKindMask = 0x07, kPostponed = 0x08, kPlanned = 0x10;

}  // namespace

DueItem DueItem::pack(const DueEntry& entry, uint64_t sequence) {
  TARRY_INVARIANT(entry.kind <= kKindMask);
  return {
      .due_ms = entry.due_ms,
      .retry_due_ms = entry.retry_due_ms,
      .sequence = sequence,
      .segment = entry.position.segment,
      .ordinal = entry.position.ordinal,
      .offset = entry.position.offset,
      .counter = entry.counter,
      .delay_ms = entry.delay_ms,
      .body_bytes = entry.body_bytes,
      .lane = entry.lane,
      .bits = static_cast<uint8_t>(entry.kind | (entry.postponed ? kPostponed : 0) |
                                   (entry.planned ? kPlanned : 0) | (entry.stored ? kStored : 0))};
}

DueEntry DueItem::unpack() const {
  return {.due_ms = due_ms,
          .position = {segment, ordinal, offset},
          .counter = counter,
          .delay_ms = delay_ms,
          .body_bytes = body_bytes,
          .lane = lane,
          .kind = static_cast<uint8_t>(bits & kKindMask),
          .stored = stored(),
          .postponed = (bits & kPostponed) != 0,
          .planned = (bits & kPlanned) != 0,
          .retry_due_ms = retry_due_ms};
}

DueStoreCore::DueStoreCore(std::unique_ptr<DueTable> table,
                           std::function<void(Task)> run_on_store_thread, ReadAlarm* read_alarm)
    : table_(std::move(table)),
      run_on_store_thread_(std::move(run_on_store_thread)),
      read_alarm_(read_alarm) {}

void DueStoreCore::erase_later(uint64_t generation, DueKey before) {
  // Each task erases its own, since only what was put before it was given is sure to be there to be
  // erased.
  run([self = shared_from_this(), one = Garbage{generation, before}] { self->erase(one); });
}

void DueStoreCore::erase(const Garbage& latest) {
  garbage_.push_back(latest);
  // What fails waits for the next one: nobody reads there again, it only takes room.
  while (!garbage_.empty() && table_->erase(garbage_.back().generation, garbage_.back().before))
    garbage_.pop_back();
}

}  // namespace tarry
