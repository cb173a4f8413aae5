#include "queue/dead_letters/held_letters.h"

#include <algorithm>

#include "queue/dead_letters/outgoing_letter.h"
#include "queue/shard/queue_shard_impl.h"

namespace tarry {
namespace {

constexpr uint32_t kFirstTryMs = 100, kTryMsMax = 10'000;
constexpr size_t kHeldBatch = 256;
constexpr uint64_t kHeldStepMs = 50;  // between two batches, unless letters get through
constexpr uint64_t kHeldLogMs = 10'000;

}  // namespace

void HeldLetters::hold(const Letter& letter, const char* why, bool for_disk) {
  for_disk_ = for_disk;
  add(letter);
  queue_.schedule();
  if (queue_.now_ms() < last_log_ms_ + kHeldLogMs) return;
  last_log_ms_ = queue_.now_ms();
  if (queue_.serves_delayed_exchange()) {
    return queue_.home.impl().log->warn(
        "exchange '{}' in vhost '{}': {} message(s) whose delay is over are held and will be tried "
        "again: {}",
        queue_.identity.holds_for, queue_.identity.vhost, count(), why);
  }
  queue_.home.impl().log->warn(
      "{}: {} dead letter(s) are held and will be tried again, the last one for reason {}: {}{}",
      queue_.label(), count(), death_reason_name(letter.reason), why,
      dead_letter_target_note(queue_.settings()));
}

void HeldLetters::add(const Letter& letter) {
  if (pause_ms_ == 0) pause_ms_ = kFirstTryMs;
  if (!next_) {
    next_ = std::make_unique<LetterSet>();
    next_round_ms_ = queue_.now_ceil_ms() + pause_ms_;
  }
  next_->add(letter);
}

std::vector<HeldLetters::Letter> HeldLetters::take_due(bool stage_has_room) {
  if (trying_ > 0) return {};  // try_ended() asks for a turn.
  if (count() == 0) {
    for_disk_ = hurry_ = false;
    pause_ms_ = 0;
    return {};
  }
  const uint64_t now_ms = queue_.now_ms();
  const uint64_t next_ms = std::max(round_ ? 0 : next_round_ms_, last_batch_ms_ + kHeldStepMs);
  if (!hurry_ && next_ms > now_ms) {
    queue_.schedule_at(timer_, next_ms);
    return {};
  }
  if (!stage_has_room || !work_.may_step()) return {};  // Whatever makes room asks for a turn.

  if (!round_) {
    round_ = std::move(next_);
    pause_ms_ = std::min(pause_ms_ * 2, kTryMsMax);
  }
  // A target that had room a moment ago will probably have some again soon.
  if (std::exchange(hurry_, false)) {
    pause_ms_ = kFirstTryMs;
    next_round_ms_ = std::min(next_round_ms_, now_ms + kFirstTryMs);
  }
  last_batch_ms_ = now_ms;
  const size_t count = std::min<uint64_t>(round_->count(), kHeldBatch);
  work_.count_steps(count);
  std::vector<Letter> batch;
  for (size_t i = 0; i < count; ++i) {
    const Letter letter = round_->take_first();
    const Lane* lane = lanes_.find(letter.lane);
    if (lane && lane->log->live(letter.position)) batch.push_back(letter);
  }
  if (round_->count() == 0) round_.reset();
  trying_ = static_cast<uint32_t>(batch.size());
  if (batch.empty()) queue_.schedule_at(timer_, now_ms + kHeldStepMs);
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
  add({lane, dying.position, reason, dying.delivery_count});
  hurry_ = true;
}

std::optional<HeldLetters::Letter> HeldLetters::take(uint8_t lane, const Position& position) {
  for (auto* letters : {&round_, &next_}) {
    const auto letter = *letters ? (*letters)->take(lane, position) : std::nullopt;
    if (!letter) continue;
    if ((*letters)->count() == 0) letters->reset();
    return letter;
  }
  return std::nullopt;
}

void HeldLetters::close() {
  round_.reset();
  next_.reset();
  timer_.cancel();
}

}  // namespace tarry
