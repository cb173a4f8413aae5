// Counts and logs the messages that a queue drops (retry-rules 32).
#include <algorithm>
#include <utility>

#include "queue/queue_actor.h"
#include "queue/queue_shard_impl.h"

namespace tarry {
namespace {

constexpr uint64_t kDropLogMs = 1000;  // A queue logs at most one line in this time.

}  // namespace

void QueueActor::count_drop(DeathReason reason, uint64_t count, const char* why) {
  counts_.add(Figure::dropped, reason, count);
  report_drops(count, {why, reason, settings_.dead_letter_exchange.has_value()});
}

void QueueActor::count_released(DeadLetterResult result) {
  if (result == DeadLetterResult::stored) return;
  const bool refused = result == DeadLetterResult::refused;
  report_drops(1, {refused ? "no queue has room" : "no queue is bound for them", {}, refused});
}

/// A warning that is held back is written when the pause ends, even if no other drop follows.
void QueueActor::report_drops(uint64_t count, DropCause cause) {
  drops_since_log_ += count;
  last_drop_ = cause;
  const uint64_t next_ms = last_drop_log_ms_ + kDropLogMs;
  if (now_floor_ms_ >= next_ms || gone_) return log_drops();
  if (cause.warns) arm(made(drop_log_timer_, &QueueActor::log_drops), next_ms);
}

void QueueActor::log_drops() {
  const uint64_t count = std::exchange(drops_since_log_, 0);
  if (count == 0) return;
  if (drop_log_timer_) drop_log_timer_->cancel();
  last_drop_log_ms_ = std::max(now_floor_ms_, last_drop_log_ms_ + kDropLogMs);
  spdlog::logger& log = *home_.impl().log;
  const auto level = last_drop_.warns ? spdlog::level::warn : spdlog::level::debug;
  if (is_holding()) {
    return log.log(level,
                   "exchange '{}' in vhost '{}': dropped {} message(s) whose delay was over: {}",
                   identity_.holds_for, identity_.vhost, count, last_drop_.why);
  }
  log.log(
      level,
      "{}: dropped {} message(s) instead of dead-lettering them, the last one for reason {}: {}",
      text_of(""), count, death_reason_name(last_drop_.reason), last_drop_.why);
}

}  // namespace tarry
