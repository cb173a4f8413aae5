#pragma once

#include <algorithm>
#include <cstdint>

namespace tarry {

/// Decides how many neighbours that are rejected together share one draw of the jitter (retry-spec
/// 33). In a dense burst, many messages are due in each millisecond anyway, and neighbours cost
/// much less if they stay together. They are never more than the burst has already given to an
/// average millisecond, so the load on the workers is spread as evenly as with a draw for each.
class JitterBurst {
 public:
  static constexpr uint32_t kSharersMax = 64;

  /// Returns how many of `count` messages get the next draw. `delay_ms` is without jitter.
  uint32_t share(uint32_t count, uint64_t delay_ms, uint32_t jitter_percent, uint64_t now_ms) {
    const uint64_t range_ms = 2 * (delay_ms * jitter_percent / 100) + 1;
    if (delay_ms != delay_ms_ || now_ms >= ends_ms_) {
      delay_ms_ = delay_ms;
      ends_ms_ = now_ms + range_ms;
      count_ = 0;
    }
    // The burst lasts as long as the range, so its due times cover at most twice that.
    const auto most =
        static_cast<uint32_t>(std::clamp<uint64_t>(count_ / (2 * range_ms), 1, kSharersMax));
    count_ += std::min(count, most);
    return std::min(count, most);
  }

 private:
  uint64_t delay_ms_ = 0, ends_ms_ = 0, count_ = 0;
};

}  // namespace tarry
