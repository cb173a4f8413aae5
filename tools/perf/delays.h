#pragma once

#include <algorithm>
#include <cstdint>

#include "perf/ledger.h"
#include "perf/options.h"

namespace tarry::perf {

/// The range in which jitter lets a delay lie.
struct Delays {
  uint64_t least_ms = 0, most_ms = 0;

  /// Follows retry-spec 1: a delay grows linearly without a multiplier, and is capped.
  static Delays of_retry(const Options& options, uint32_t rejections) {
    constexpr uint64_t kDelayMaxMs = UINT32_MAX;
    const uint64_t cap =
        options.retry_max_ms > 0 ? std::min(options.retry_max_ms, kDelayMaxMs) : kDelayMaxMs;
    uint64_t ms = std::min(options.retry_min_ms, cap);
    if (options.retry_multiplier == 0) ms = std::min(ms * rejections, cap);
    for (uint32_t i = 1; i < rejections && options.retry_multiplier > 0; ++i)
      ms = std::min(ms * std::min(options.retry_multiplier, cap), cap);
    const uint64_t spread = ms * options.jitter_percent / 100;
    return {std::max<uint64_t>(ms - spread, 1), std::min(ms + spread, cap)};
  }

  /// Returns a delay that looks random. It depends only on the number, so both ends know it.
  uint64_t drawn_ms(uint64_t number) const {
    return least_ms +
           MessageNumber::key(~number, static_cast<uint32_t>(most_ms - least_ms + 1), false);
  }
};

}  // namespace tarry::perf
