#pragma once

#include <sys/random.h>

#include <cstdint>
#include <cstring>
#include <string>

#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/text.h"

// Random values that nobody can guess. Unlike std::random_device, the kernel's call never needs a
// file descriptor and does not throw.
namespace tarry {

/// `count` is at most 256.
inline std::string random_bytes(size_t count) {
  std::string bytes(count, '\0');
  TARRY_INVARIANT(::getrandom(bytes.data(), count, 0) == static_cast<ssize_t>(count));
  return bytes;
}

inline uint64_t random_seed() {
  uint64_t seed = 0;
  std::memcpy(&seed, random_bytes(sizeof seed).data(), sizeof seed);
  return seed;
}

/// Returns `count` letters, digits, dashes and underscores.
inline std::string random_name(size_t count) {
  return base64url_encode(random_bytes(count)).substr(0, count);
}

}  // namespace tarry
