#pragma once

#include <algorithm>
#include <cmath>
#include <cstdint>

#include "tarrymq/queue/flow.h"
#include "tarrymq/runtime/clock.h"

namespace tarry {

/// Remembers how far deliveries are ahead of a rate (flow-spec 15). It counts deliveries and not
/// time, so that a changed rate also applies to a wait that has begun. Zeros are a full bucket.
class RateBucket {
 public:
  /// Returns 0 if the next delivery may go now, and otherwise the time at which it may.
  uint64_t wait_until_ms(const Rate& rate, WallTime now) const {
    return falls_to_ms(rate, rate.burst - 1.0, now);
  }
  /// Returns 0 if the bucket may be forgotten, and otherwise the time at which it may. By then it
  /// has saved up as much as a new one.
  uint64_t needed_until_ms(const Rate& rate, WallTime now) const {
    return falls_to_ms(rate, lowest(rate), now);
  }
  void spend(const Rate& rate, WallTime now) {
    const double idle_ns = static_cast<double>(now.ns - at_ns_);
    ahead_ = std::max(ahead_ - idle_ns / gap_ns(rate), lowest(rate)) + 1;
    at_ns_ = now.ns;
  }

 private:
  static double gap_ns(const Rate& rate) { return rate.period_ms * 1e6 / rate.count; }
  static double lowest(const Rate& rate) {
    constexpr double kLateTimerNs = 10e6;  // So much idle time is made up for.
    return -kLateTimerNs / gap_ns(rate);
  }
  uint64_t falls_to_ms(const Rate& rate, double level, WallTime now) const {
    constexpr double kLongestNs = 4e18;
    if (ahead_ <= level) return 0;
    const WallTime then{at_ns_ +
                        std::llround(std::min((ahead_ - level) * gap_ns(rate), kLongestNs))};
    return then.ns <= now.ns ? 0 : then.ceil_ms();
  }

  double ahead_ = 0;  // at at_ns_
  int64_t at_ns_ = 0;
};

}  // namespace tarry
