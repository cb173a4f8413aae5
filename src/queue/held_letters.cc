#include "queue/held_letters.h"

#include <algorithm>
#include <array>

#include "queue/due_entries.h"
#include "queue/outgoing_letter.h"
#include "queue/queue_shard_impl.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

constexpr uint8_t kHeldPurpose = 3;  // among a queue's due indexes
constexpr uint32_t kFirstTryMs = 100, kTryMsMax = 10'000;
constexpr size_t kHeldBatch = 256;
constexpr uint64_t kHeldStepMs = 50;  // between two batches, unless letters get through
constexpr uint64_t kHeldLogMs = 10'000;

HeldLetters::Letter letter_in(const DueEntry& entry) {
  return {entry.lane,    entry.position,   static_cast<DeathReason>(entry.death_reason),
          entry.counter, entry.body_bytes, entry.delay_ms};
}

}  // namespace

void HeldLetters::hold(const Letter& letter, const char* why, bool for_disk) {
  for_disk_ = for_disk;
  // A target that had room a moment ago will probably have some again soon.
  const uint32_t delay_ms =
      letter.held_ms == 0 || batch_hurried_ ? kFirstTryMs : std::min(letter.held_ms * 2, kTryMsMax);
  DueEntry entry = make_due_entry(DueKind::resend_letter, queue_.now_ceil_ms() + delay_ms,
                                  letter.lane, letter.position);
  entry.counter = letter.delivery_count;
  entry.delay_ms = delay_ms;
  entry.body_bytes = letter.body_bytes;
  entry.death_reason = static_cast<uint8_t>(letter.reason);
  made_index().add(entry);
  queue_.schedule();
  if (queue_.now_ms() < last_log_ms_ + kHeldLogMs) return;
  last_log_ms_ = queue_.now_ms();
  queue_.home.impl().log->warn(
      "{}: {} dead letter(s) are held and will be tried again, the last one for reason {}: {}{}",
      queue_.label(), count(), death_reason_name(letter.reason), why,
      dead_letter_target_note(queue_.settings()));
}

DueIndex& HeldLetters::made_index() {
  if (!index_) {
    index_ = DueIndex::create(queue_.store.store().due(), queue_.shard, queue_.id, kHeldPurpose);
    index_->set_waker([this] { queue_.schedule(); });
  }
  return *index_;
}

size_t HeldLetters::take_some(uint64_t until_ms, std::span<DueEntry> out) {
  if (!recovered_) return index_->take_due(until_ms, out);
  size_t count = 0;
  for (; count < out.size() && recovered_->count() > 0; ++count) {
    out[count] = recovered_->take_first();
    out[count].delay_ms = kFirstTryMs;
  }
  if (recovered_->count() == 0) recovered_.reset();
  return count;
}

std::vector<HeldLetters::Letter> HeldLetters::take_due(bool stage_has_room) {
  if (count() == 0) {
    if (trying_ == 0) for_disk_ = false;
    hurry_ = false;
    return {};
  }
  if (trying_ > 0) return {};  // try_ended() asks for a turn.
  const uint64_t now_ms = queue_.now_ms();
  const uint64_t due_ms = recovered_ ? 0 : index_->next_due_ms().value_or(0);
  const uint64_t next_ms = hurry_ ? 0 : std::max(due_ms, last_batch_ms_ + kHeldStepMs);
  if (next_ms > now_ms) {
    queue_.schedule_at(timer_, next_ms);
    return {};
  }
  if (!stage_has_room || !work_.may_step()) return {};  // Whatever makes room asks for a turn.

  std::array<DueEntry, kHeldBatch> due;
  const size_t count = take_some(hurry_ ? UINT64_MAX : now_ms, due);
  work_.count_steps(count);
  if (count > 0) {
    last_batch_ms_ = now_ms;
    batch_hurried_ = std::exchange(hurry_, false);
  }
  std::vector<Letter> batch;
  for (const DueEntry& entry : std::span(due).first(count)) {
    if (lanes_.find_live(entry.lane, entry.position)) batch.push_back(letter_in(entry));
  }
  trying_ = static_cast<uint32_t>(batch.size());
  // The index may still be reading the next entries from the disk.
  if (batch.empty() && this->count() > 0) queue_.schedule_at(timer_, now_ms + kHeldStepMs);
  return batch;
}

void HeldLetters::try_ended(bool got_through) {
  if (trying_ > 0) --trying_;
  if (got_through) hurry_ = true;
  queue_.schedule();
}

void HeldLetters::add_recovered(uint8_t lane, const RecoveredDying& dying) {
  // The byte comes from the disk, so it may be a reason that this version does not know.
  const bool known = dying.reason < kDeathReasons.size();
  const DeathReason reason = known ? kDeathReasons[dying.reason] : DeathReason::rejected;
  if (!recovered_) recovered_ = std::make_unique<RecoveredLetters>();
  recovered_->add(lane, dying.position, static_cast<uint8_t>(reason), dying.delivery_count);
  made_index();
  hurry_ = true;
}

std::optional<HeldLetters::Letter> HeldLetters::claim_recovered(uint8_t lane,
                                                                const Position& position) {
  const auto entry = recovered_ ? recovered_->take(lane, position) : std::nullopt;
  if (!entry) return std::nullopt;
  if (recovered_->count() == 0) recovered_.reset();
  return letter_in(*entry);
}

void HeldLetters::close() {
  index_.reset();
  recovered_.reset();
  timer_.cancel();
}

}  // namespace tarry
