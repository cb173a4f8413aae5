#pragma once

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
    for (size_t at = 0; at < key.size(); at += 8)
      hash = fold(hash ^ word_of(key.data() + at, key.size() - at), factor_);
    return fold(hash + key.size(), 0x9E3779B97F4A7C15);
  }

 private:
  /// Reads up to eight bytes. Parts that overlap save a call of memcpy().
  static uint64_t word_of(const char* text, size_t size) {
    const auto part = [text](auto bytes, size_t at) {
      std::memcpy(&bytes, text + at, sizeof bytes);
      return uint64_t{bytes} << 8 * at;
    };
    if (size >= 8) return part(uint64_t{}, 0);
    if (size >= 4) return part(uint32_t{}, 0) | part(uint32_t{}, size - 4);
    return part(uint8_t{}, 0) | part(uint8_t{}, size / 2) | part(uint8_t{}, size - 1);
  }
  static uint64_t fold(uint64_t a, uint64_t b) {
    const auto product = static_cast<__uint128_t>(a) * b;
    return static_cast<uint64_t>(product) ^ static_cast<uint64_t>(product >> 64);
  }

  uint64_t start_ = random_seed(), factor_ = random_seed() | 1;
};

}  // namespace tarry
