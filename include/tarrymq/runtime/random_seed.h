#pragma once

#include <sys/random.h>

#include <cstdint>

#include "tarrymq/runtime/invariant.h"

namespace tarry {

/// Returns 64 random bits from the kernel. Unlike std::random_device, it never needs a file
/// descriptor and does not throw.
inline uint64_t random_seed() {
  uint64_t seed = 0;
  TARRY_INVARIANT(::getrandom(&seed, sizeof seed, 0) == static_cast<ssize_t>(sizeof seed));
  return seed;
}

}  // namespace tarry
