#pragma once

#include <algorithm>
#include <cstdint>
#include <cstring>
#include <string_view>

#include "tarrymq/runtime/random.h"

namespace tarry {

/// Each object has its own secret, so that a publisher cannot choose keys that collide.
class KeyedHash {
 public:
  uint64_t operator()(std::string_view key) const {
    uint64_t hash = start_;
    for (size_t at = 0; at < key.size(); at += 8) {
      uint64_t word = 0;
      std::memcpy(&word, key.data() + at, std::min<size_t>(8, key.size() - at));
      hash = fold(hash ^ word, factor_);
    }
    return fold(hash + key.size(), 0x9E3779B97F4A7C15);
  }

 private:
  static uint64_t fold(uint64_t a, uint64_t b) {
    const auto product = static_cast<__uint128_t>(a) * b;
    return static_cast<uint64_t>(product) ^ static_cast<uint64_t>(product >> 64);
  }

  uint64_t start_ = random_seed(), factor_ = random_seed() | 1;
};

}  // namespace tarry
