#pragma once

#include <algorithm>
#include <cmath>
#include <cstdint>
#include <optional>

#include "queue/core/queue_context.h"

namespace tarry {

/// Keeps a redrive to its rate. The nth message may go n / rate seconds after start().
class Pace {
 public:
  Pace(QueueContext& queue, std::optional<double> rate) : queue_(queue), rate_(rate) {}

  void start() { from_ = queue_.shard.steady_now(); }
  void count() { ++sent_; }
  /// Asks for a turn a little later. The time until then is not made up for.
  void rest() {
    constexpr int64_t kRestMs = 100;
    start();
    sent_ = 0;
    queue_.shard.timers().schedule(timer_, from_.plus_ms(kRestMs));
  }
  /// If it returns false, a turn follows in time, and within an hour.
  bool allows() {
    if (!rate_) return true;
    const double due_ns = std::min(static_cast<double>(sent_) * 1e9 / *rate_, 9e18);
    const int64_t wait_ns = std::llround(due_ns) - (queue_.shard.steady_now().ns - from_.ns);
    if (wait_ns <= 0) return true;
    const int64_t wait_ms = std::min<int64_t>((wait_ns - 1) / 1'000'000 + 1, 3'600'000);
    queue_.shard.timers().schedule(timer_, queue_.shard.steady_now().plus_ms(wait_ms));
    return false;
  }

 private:
  QueueContext& queue_;
  const std::optional<double> rate_;
  SteadyTime from_;
  uint64_t sent_ = 0;
  Timer timer_{[this] { queue_.schedule(); }};
};

}  // namespace tarry
