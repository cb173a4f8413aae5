#pragma once

#include <algorithm>
#include <cstdint>
#include <functional>
#include <utility>

#include "session/connection_timers.h"

namespace tarry {

/// Delays the confirms of a channel that is getting ahead of quick consumers, so that it builds no
/// backlog (docs/internals/scheduling.md). The channel earns its delays by running freely, so it
/// keeps at least half of its speed. It can save them up, because a client whose threads get a
/// core for themselves is many times as quick as usual for a moment.
class ConfirmPace {
 public:
  /// `on_due` has to call holds() again.
  ConfirmPace(ConnectionImpl& connection, std::function<void()> on_due)
      : timer_(connection, std::move(on_due)) {}

  /// A queue has confirmed so many publishes with ConfirmRange::ahead.
  void note_ahead(uint64_t count) { ahead_ += count; }

  /// Returns true while the channel's confirms have to wait.
  bool holds(SteadyTime now) {
    if (timer_.scheduled()) return true;
    const uint64_t count = std::exchange(ahead_, 0);
    if (std::exchange(holding_, false)) {
      earned_ns_ = std::max(earned_ns_ - lap_ns(now), -kDelayNsMax);  // Timers fire late.
      last_held_ = count;
      return false;
    }
    const int64_t free_ns = lap_ns(now);
    earned_ns_ = free_ns > kPauseNs ? 0 : std::min(earned_ns_ + free_ns, kEarnedNsMax);
    // A publisher that waits for each confirm is likely to have a user who waits too.
    const auto in_flight = static_cast<int64_t>(std::max(count, last_held_));
    if (count == 0 || in_flight < 2 || earned_ns_ <= 0) return false;
    timer_.schedule_at({now.ns + std::min({earned_ns_, in_flight * kEachNsMax, kDelayNsMax})});
    ahead_ = count;
    return holding_ = true;
  }

 private:
  static constexpr int64_t kDelayNsMax = 20'000'000, kEachNsMax = 2'000'000;
  static constexpr int64_t kEarnedNsMax = 1'000'000'000;
  static constexpr int64_t kPauseNs = 100'000'000;  // Who rests for longer is not at full speed.

  int64_t lap_ns(SteadyTime now) { return now.ns - std::exchange(since_, now).ns; }

  ConnectionTimer timer_;
  SteadyTime since_{-kPauseNs - 1};
  int64_t earned_ns_ = 0;
  uint64_t ahead_ = 0, last_held_ = 0;  // confirms
  bool holding_ = false;
};

}  // namespace tarry
