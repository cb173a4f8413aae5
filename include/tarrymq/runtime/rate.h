#pragma once

#include <cstdint>

namespace tarry {

/// Allows `count` evenly spaced deliveries in each period, and `burst` at once after idle time.
struct Rate {
  uint32_t count = 1;
  uint32_t period_ms = 1000;
  uint32_t burst = 1;
  friend bool operator==(const Rate&, const Rate&) = default;
};

}  // namespace tarry
