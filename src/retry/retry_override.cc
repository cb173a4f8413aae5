#include "tarrymq/retry/retry_override.h"

#include <algorithm>

namespace tarry {
namespace {

uint64_t plus_saturating(uint64_t a, uint64_t b) { return b > UINT64_MAX - a ? UINT64_MAX : a + b; }
uint64_t times_saturating(uint64_t a, uint64_t b) {
  return a != 0 && b > UINT64_MAX / a ? UINT64_MAX : a * b;
}
/// What jitter leaves of a delay at the least.
uint64_t shortest_ms(const RetrySettings& settings, uint64_t delay_ms) {
  return std::max<uint64_t>(1, delay_ms - delay_ms * settings.jitter_percent / 100);
}

}  // namespace

bool RetryOverride::needs_retries() const {
  RetryOverride without_retries;
  without_retries.dead_letter_queue = dead_letter_queue;
  return *this != without_retries;
}

RetrySchedule retry_schedule(const RetrySettings& settings, uint64_t limit) {
  RetrySchedule out;
  out.deliveries_max = plus_saturating(limit, 1);
  const uint64_t listed = std::min<uint64_t>(limit, kScheduleListMax);
  out.cut = listed < limit;
  uint64_t age_ms = 0;  // at the n-th rejection, at least
  for (uint64_t n = 1; n <= listed; ++n) {
    if (settings.max_age_ms && age_ms > *settings.max_age_ms) {
      out.deliveries_max = n;
      out.cut = false;
      return out;
    }
    const uint64_t delay_ms = retry_delay_ms(settings, n);
    age_ms = plus_saturating(age_ms, shortest_ms(settings, delay_ms));
    out.delays_ms.push_back(delay_ms);
    out.total_ms = plus_saturating(out.total_ms, out.delays_ms.back());
  }
  if (!out.cut) return out;
  // Behind the list: a linear schedule grows until its cap, the others have long become constant.
  const uint64_t cap = std::min(settings.max_ms.value_or(kDelayMsMax), kDelayMsMax);
  uint64_t constant_from = listed + 1;
  if (!settings.multiplier && !settings.delays) {
    const uint64_t growing =
        std::min(limit, cap / settings.min_ms);  // the last n with min * n <= cap
    if (growing > listed) {
      const uint64_t count = growing - listed;  // below 2^32, like each delay
      const uint64_t ends = settings.min_ms * (listed + 1) + settings.min_ms * growing;
      out.total_ms =
          plus_saturating(out.total_ms, count % 2 == 0 ? times_saturating(count / 2, ends)
                                                       : times_saturating(count, ends / 2));
      constant_from = growing + 1;
    }
  }
  if (constant_from <= limit) {
    const uint64_t each = retry_delay_ms(settings, limit);
    out.total_ms = plus_saturating(out.total_ms, times_saturating(each, limit - constant_from + 1));
  }
  return out;
}

}  // namespace tarry
