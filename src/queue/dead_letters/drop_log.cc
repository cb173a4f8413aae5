#include "queue/dead_letters/drop_log.h"

#include <algorithm>
#include <utility>

#include "queue/dead_letters/outgoing_letter.h"
#include "queue/shard/queue_shard_impl.h"

namespace tarry {
namespace {

constexpr uint64_t kDropLogMs = 1000;

}  // namespace

void DropLog::dropped(DeathReason reason, uint64_t count, const char* why) {
  queue_.counts.add(Figure::dropped, reason, count);
  report(count, {why, reason, queue_.settings().dead_letter_exchange.has_value()});
}

void DropLog::dropped_copy(DeadLetterResult why) {
  queue_.counts.add(Figure::copies_dropped);
  const bool full = why == DeadLetterResult::stored_in_part;
  report(1,
         {dead_letter_failure(full ? why : DeadLetterResult::no_route), DeathReason::unused, full});
}

/// A warning that is held back is written when the pause ends, even if no other drop follows.
void DropLog::report(uint64_t count, Cause cause) {
  unlogged_ += count;
  last_cause_ = cause;
  const uint64_t next_ms = last_line_ms_ + kDropLogMs;
  if (queue_.now_ms() >= next_ms || queue_.gone()) return flush();
  if (cause.warns) queue_.set_timer(timer_.get([this] { flush(); }), next_ms);
}

void DropLog::flush() {
  const uint64_t count = std::exchange(unlogged_, 0);
  if (count == 0) return;
  timer_.cancel();
  last_line_ms_ = std::max(queue_.now_ms(), last_line_ms_ + kDropLogMs);
  const Logger& log = *queue_.home.impl().log;
  const auto level = last_cause_.warns ? LogLevel::warn : LogLevel::debug;
  if (queue_.serves_delayed_exchange()) {
    return log.log(level,
                   "exchange '{}' in vhost '{}': dropped {} message(s) whose delay was over: {}",
                   queue_.identity.holds_for, queue_.identity.vhost, count, last_cause_.why);
  }
  if (last_cause_.reason == DeathReason::unused) {
    return log.log(
        level, "{}: dropped {} dead letter(s) or copies of them, the last one because {}{}",
        queue_.label(), count, last_cause_.why, dead_letter_target_note(queue_.settings()));
  }
  log.log(
      level,
      "{}: dropped {} message(s) instead of dead-lettering them, the last one for reason {}: {}{}",
      queue_.label(), count, death_reason_name(last_cause_.reason), last_cause_.why,
      dead_letter_target_note(queue_.settings()));
}

}  // namespace tarry
