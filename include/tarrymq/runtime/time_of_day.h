#pragma once

#include <atomic>
#include <cstdint>

#include "tarrymq/runtime/clock.h"

namespace tarry {

/// Converts between broker time and the time of day, both in milliseconds since 1970. They differ
/// once the system's clock has been stepped. Results stay between 0 and INT64_MAX.
struct TimeOfDay {
  int64_t ahead_ms = 0;  // the time of day minus broker time

  uint64_t from_broker_ms(uint64_t ms) const;
  uint64_t to_broker_ms(uint64_t ms) const;
};

/// Measures the difference between the two times. The result changes only when the clock is
/// stepped, so an instant that a client reads and sends back converts to the same millisecond. Any
/// thread may call it.
class TimeOfDayMeter {
 public:
  TimeOfDay read(const Clock& clock);

 private:
  std::atomic<int64_t> ahead_ms_{0};
};

}  // namespace tarry
