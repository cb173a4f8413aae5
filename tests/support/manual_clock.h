#pragma once

#include <cstdint>

#include "tarrymq/runtime/clock.h"

namespace tarry {

/// Stands still until a test moves it.
class ManualClock final : public Clock {
 public:
  SteadyTime steady_now() const override { return steady_; }
  WallTime wall_now() const override { return wall_; }
  WallTime system_now() const override { return {wall_.ns + system_step_ns_}; }
  bool is_manual() const override { return true; }
  void advance_ms(int64_t ms) { advance_ns(ms * 1'000'000); }
  void advance_ns(int64_t ns) {
    steady_.ns += ns;
    wall_.ns += ns;
  }
  /// As an operator who sets the machine's clock: broker time does not follow.
  void step_system_ms(int64_t ms) { system_step_ns_ += ms * 1'000'000; }

 private:
  SteadyTime steady_{1'000'000'000};
  WallTime wall_{1'800'000'000'000'000'000};
  int64_t system_step_ns_ = 0;
};

}  // namespace tarry
