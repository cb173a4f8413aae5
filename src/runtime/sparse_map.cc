#include "tarrymq/runtime/sparse_map.h"

#include <algorithm>
#include <bit>

namespace tarry {
namespace {

size_t word_of_key(uint64_t key) { return key % SparseMap::kBlockKeys / 64; }

/// Returns the bits of the keys from `key` up to `end`, as far as they are in the word of `key`.
uint64_t mask_of_keys(uint64_t key, uint64_t end) {
  return UINT64_MAX >> (64 - std::min<uint64_t>(end - key, 64)) << key % 64;
}

}  // namespace

size_t SparseMap::memory_bytes() const {
  constexpr size_t kNodeBytes = 48;
  return blocks_.size() * (kNodeBytes + sizeof(Block)) + flips_count_ * sizeof(Bits);
}

std::optional<uint64_t> SparseMap::find(uint64_t key) const {
  const auto bit_in = [key](const Bits& bits) { return bits[word_of_key(key)] >> key % 64 & 1; };
  const auto it = blocks_.find(key / kBlockKeys);
  if (it == blocks_.end() || bit_in(it->second.keys) == 0) return std::nullopt;
  uint64_t value = it->second.base;
  for (size_t n = 0; n < it->second.flips.size(); ++n) value ^= bit_in(it->second.flips[n]) << n;
  return value;
}

void SparseMap::set(uint64_t key, uint64_t value, uint64_t count) {
  for (const uint64_t end = key + count; key < end; key = (key | 63) + 1) {
    const auto [it, is_new] = blocks_.try_emplace(key / kBlockKeys);
    Block& block = it->second;
    if (is_new) block.base = value;
    uint64_t flipped = value ^ block.base;
    if (const auto width = static_cast<size_t>(std::bit_width(flipped));
        width > block.flips.size()) {
      flips_count_ += width - block.flips.size();
      block.flips.reserve(width);
      block.flips.resize(width);
    }
    const size_t word = word_of_key(key);
    const uint64_t mask = mask_of_keys(key, end);
    size_ += static_cast<size_t>(std::popcount(mask & ~block.keys[word]));
    block.keys[word] |= mask;
    for (Bits& bits : block.flips) {
      bits[word] = flipped % 2 == 1 ? bits[word] | mask : bits[word] & ~mask;
      flipped /= 2;
    }
  }
}

void SparseMap::erase(uint64_t key, uint64_t count) {
  for (const uint64_t end = key + count; key < end; key = (key | 63) + 1) {
    const auto it = blocks_.find(key / kBlockKeys);
    if (it == blocks_.end()) continue;
    uint64_t& word = it->second.keys[word_of_key(key)];
    const uint64_t erased = word & mask_of_keys(key, end);
    if (erased == 0) continue;
    size_ -= static_cast<size_t>(std::popcount(erased));
    word ^= erased;
    if (word != 0 || it->second.keys != Bits{}) continue;
    flips_count_ -= it->second.flips.size();
    blocks_.erase(it);
  }
}

std::optional<uint64_t> SparseMap::key_from(uint64_t key) const {
  for (auto it = blocks_.lower_bound(key / kBlockKeys); it != blocks_.end(); ++it) {
    key = std::max(key, it->first * kBlockKeys);
    for (; key / kBlockKeys == it->first; key = (key | 63) + 1) {
      const uint64_t rest = it->second.keys[word_of_key(key)] >> key % 64;
      if (rest != 0) return key + static_cast<uint64_t>(std::countr_zero(rest));
    }
  }
  return std::nullopt;
}

}  // namespace tarry
