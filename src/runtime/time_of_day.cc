#include "tarrymq/runtime/time_of_day.h"

#include <algorithm>
#include <chrono>

namespace tarry {
namespace {

uint64_t shifted_instant(uint64_t ms, int64_t by_ms) {
  int64_t sum = 0;
  if (__builtin_add_overflow(ms, by_ms, &sum)) return INT64_MAX;
  return static_cast<uint64_t>(std::max<int64_t>(sum, 0));
}

}  // namespace

uint64_t TimeOfDay::from_broker_ms(uint64_t ms) const { return shifted_instant(ms, ahead_ms); }
uint64_t TimeOfDay::to_broker_ms(uint64_t ms) const { return shifted_instant(ms, -ahead_ms); }

TimeOfDay TimeOfDayMeter::read(const Clock& clock) {
  using std::chrono::milliseconds;
  using std::chrono::nanoseconds;
  constexpr milliseconds kTolerance(1);
  constexpr int kTries = 5;
  for (int tries = 1;; ++tries) {
    // The thread can be preempted between two readings, so they only bound the difference.
    const int64_t before = clock.wall_now().ns;
    const int64_t system = clock.system_now().ns;
    const nanoseconds least(system - clock.wall_now().ns), most(system - before);
    const milliseconds known(ahead_ms_.load(std::memory_order_relaxed));
    if (known > least - kTolerance && known < most + kTolerance) return {known.count()};
    if (2 * (most - least) > kTolerance && tries < kTries) continue;
    const int64_t measured = std::chrono::round<milliseconds>(least + (most - least) / 2).count();
    ahead_ms_.store(measured, std::memory_order_relaxed);
    return {measured};
  }
}

}  // namespace tarry
