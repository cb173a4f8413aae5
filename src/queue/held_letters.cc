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

}  // namespace

void HeldLetters::hold(const Letter& letter, const char* why, bool for_disk) {
  for_disk_ = for_disk;
  // A target that had room a moment ago will probably have some again soon.
  const uint32_t delay_ms =
      letter.held_ms == 0 || batch_hurried_ ? kFirstTryMs : std::min(letter.held_ms * 2, kTryMsMax);
  add(letter, queue_.now_ceil_ms() + delay_ms, delay_ms);
  if (queue_.now_ms() < last_log_ms_ + kHeldLogMs) return;
  last_log_ms_ = queue_.now_ms();
  queue_.home.impl().log->warn(
      "{}: {} dead letter(s) are held and will be tried again, the last one for reason {}: {}{}",
      queue_.label(), count(), death_reason_name(letter.reason), why,
      dead_letter_target_note(queue_.settings()));
}

void HeldLetters::add(const Letter& letter, uint64_t due_ms, uint32_t delay_ms) {
  if (!index_) {
    index_ = DueIndex::create(queue_.store.store().due(), queue_.shard, queue_.id, kHeldPurpose);
    index_->set_waker([this] { queue_.schedule(); });
  }
  DueEntry entry = make_due_entry(DueKind::resend_letter, due_ms, letter.lane, letter.position);
  entry.counter = letter.delivery_count;
  entry.delay_ms = delay_ms;
  entry.body_bytes = letter.body_bytes;
  entry.death_reason = static_cast<uint8_t>(letter.reason);
  index_->add(entry);
  queue_.schedule();
}

std::vector<HeldLetters::Letter> HeldLetters::take_due(bool stage_has_room) {
  if (index_->size() == 0) {
    if (trying_ == 0) for_disk_ = false;
    hurry_ = false;
    return {};
  }
  if (trying_ > 0) return {};  // try_ended() asks for a turn.
  const uint64_t now_ms = queue_.now_ms();
  const uint64_t next_ms =
      hurry_ ? 0 : std::max(index_->next_due_ms().value_or(0), last_batch_ms_ + kHeldStepMs);
  if (next_ms > now_ms) {
    queue_.schedule_at(timer_, next_ms);
    return {};
  }
  if (!stage_has_room || !work_.may_step()) return {};  // Whatever makes room asks for a turn.

  std::array<DueEntry, kHeldBatch> due;
  const size_t count = index_->take_due(hurry_ ? UINT64_MAX : now_ms, due);
  work_.count_steps(count);
  if (count > 0) {
    last_batch_ms_ = now_ms;
    batch_hurried_ = std::exchange(hurry_, false);
  }
  std::vector<Letter> batch;
  for (const DueEntry& entry : std::span(due).first(count)) {
    if (!lanes_.find_live(entry.lane, entry.position)) continue;
    batch.push_back({entry.lane, entry.position, static_cast<DeathReason>(entry.death_reason),
                     entry.counter, entry.body_bytes, entry.delay_ms});
  }
  trying_ = static_cast<uint32_t>(batch.size());
  // The index may still be reading the next entries from the disk.
  if (batch.empty() && index_->size() > 0) queue_.schedule_at(timer_, now_ms + kHeldStepMs);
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
  recovered_.get().emplace(
      std::pair(lane, position_key(dying.position)),
      Letter{lane, dying.position, reason, dying.delivery_count, dying.body_bytes});
}

std::optional<HeldLetters::Letter> HeldLetters::claim_recovered(uint8_t lane,
                                                                const Position& position) {
  const auto node = recovered_.get().extract({lane, position_key(position)});
  if (!node) return std::nullopt;
  return node.mapped();
}

void HeldLetters::index_recovered() {
  for (const auto& [place, letter] : recovered_.get()) add(letter, queue_.now_ms(), kFirstTryMs);
  recovered_.clear();
  hurry_ = true;
}

void HeldLetters::close() {
  index_.reset();
  recovered_.clear();
  timer_.cancel();
}

}  // namespace tarry
