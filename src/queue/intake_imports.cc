// How a message enters its queue together with a MessageRecord (job-spec 30 to 36).
#include <algorithm>

#include "queue/ids/job_ids.h"
#include "queue/intake.h"
#include "queue/moving/recorded_state.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

/// A backup of this very queue has many of the messages that are still here.
bool is_still_here(const QueueContext& queue, const Lanes& lanes, const MessageRecord& record) {
  const MessageId& source = record.source;
  const Lane* lane = source.queue == queue.id.value
                         ? lanes.find_live(source.lane, {source.segment, source.ordinal, 0})
                         : nullptr;
  return lane && record.label == 0 &&
         FailureLog(*lane->log).incarnation_of(source.segment) == record.series;
}

}  // namespace

ImportLedger& Intake::ledger() {
  if (!ledger_) ledger_ = std::make_unique<ImportLedger>(queue_, lanes_);
  return *ledger_;
}

[[gnu::noinline]] void Intake::import(const PublishRequest& request) {
  using enum Answers::Verdict;
  if (waits_for_ids()) return hold_publish(request);
  if (!releasing_) queue_.schedule();
  std::string header;
  auto record = take_record(request.header, header);
  if (!record || queue_.gone() || queue_.ending()) return answers_.confirm(request, refused);
  if (request.convoy != 0 && answers_.refuse_if_convoy_stopped(request)) return;
  JobIds* ids = queue_.has_ids() ? queue_.ids : nullptr;
  if (ids && !ids->known().may_grow()) return answers_.confirm(request, no_room);
  queue_.refresh_time();
  const uint64_t published_ms = record->published_ms == 0
                                    ? queue_.now_ceil_ms()
                                    : std::clamp<uint64_t>(day().to_broker_ms(record->published_ms),
                                                           1, ImportMark::kTimeMsMax);
  if (record->kind > MessageRecord::Kind::remembered_id) {
    const bool is_done = !ids || ids->take_moved_word(*record, published_ms);
    return answers_.confirm(request, is_done ? accepted : no_room, answers_.when_stored(true));
  }

  const bool is_only_id = record->kind == MessageRecord::Kind::remembered_id;
  // An id and its message have the same place.
  ImportMark mark = ImportLedger::mark_of(
      (is_only_id ? ~record->series : record->series) ^ record->label, record->source.ordinal);
  mark.published_ms = published_ms;
  mark.is_only_id = is_only_id;
  const Origin origin = mark.origin(record->birthmark);
  PublishRequest plain = request;
  plain.header = as_bytes(header);
  plain.errand = Errand::move;
  // A start would drop a transient one, and the ledger would not let it in again.
  plain.persistent = true;
  plain.hops = record->hops;
  plain.counter = record->counter;
  const bool is_known =
      ledger().has(mark) || lanes_.holds_move(origin) || is_still_here(queue_, lanes_, *record);
  if (!record->is_moved) ids = nullptr;
  if (is_only_id && !is_known && ids) return remember_id(plain, origin);
  if (is_only_id || is_known) {
    // A crash may have come between a job and the end of the one that it replaces.
    const bool is_done = is_only_id || !ids || ids->end_moved_job(plain, *record, published_ms);
    return answers_.confirm(request, is_done ? missed : no_room, answers_.when_stored(true));
  }
  if (ids && !ids->admits_moved_job(plain, *record, published_ms)) return;
  plain.origin = &origin;
  if (!publish_with(plain, *record, request)) return;
  ledger().add(origin);
  if (ids) ids->end_moved_job(plain, *record, published_ms);
}

[[gnu::noinline]] void Intake::undo(const PublishRequest& request) {
  std::string header;
  const auto record = take_record(request.header, header);
  if (!record) return answers_.confirm(request, Answers::Verdict::refused);
  PublishRequest plain = request;
  plain.header = as_bytes(header);
  plain.errand = Errand::retry;
  publish_with(plain, *record, request);
}

bool Intake::publish_with(const PublishRequest& plain, const MessageRecord& record,
                          const PublishRequest& as_sent) {
  Arrival arrival{record, as_sent};
  arrival_ = &arrival;
  publish(plain);
  arrival_ = nullptr;
  return arrival.is_stored;
}

void Intake::restore_arrival(Lane& lane, const Position& position, const RecordParts& parts) {
  arrival_->is_stored = true;
  restore_state(queue_, waiting_, lane, position, parts, arrival_->record,
                arrival_->as_sent.errand == Errand::undo ? TimeOfDay() : day());
}

/// The window keeps an ended record, and a start finds the id in it.
void Intake::remember_id(const PublishRequest& request, const Origin& origin) {
  Lane* lane = lanes_.for_priority(request.priority);
  RecordParts parts;
  parts.published_ms = queue_.now_ceil_ms();
  parts.persistent = true;
  parts.origin = &origin;
  parts.route = request.route;
  parts.header = request.header;
  parts.body = parts.header.first(0);
  const auto position = lane ? lane->log->append(parts) : make_error_code(StoreError::not_found);
  if (!position) return answers_.confirm(request, Answers::Verdict::no_room);
  ++queue_.balance.stored;
  lane->settle(lane->take(*position, 0)->run, EndCause::duplicate);
  ledger().add(origin);
  KnownIds& known = queue_.ids->known();
  if (const auto id = known.id_in(parts.header))
    known.add(*id, id_entry_of(*lane, *position, parts));
  accept(request);
}

void Intake::recover_import(uint8_t lane_number, const RecoveredOrigin& found) {
  ledger().add(found.origin);
  Lane* lane = lanes_.find_live(lane_number, found.position);
  if (!lane || !ImportMark::of(found.origin).is_only_id) return;
  // The crash came before the event that ends it.
  if (const auto taken = lane->take(found.position, 0))
    lane->settle(taken->run, EndCause::duplicate);
}

}  // namespace tarry
