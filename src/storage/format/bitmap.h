#pragma once

#include <algorithm>
#include <bit>
#include <cstdint>
#include <memory>

namespace tarry {

/// A set of ordinals; memory only up to the highest that was ever set. Until then it takes one
/// word, because each segment has a dozen of them and mostly uses none.
class Bitmap {
 public:
  Bitmap() = default;
  Bitmap(const Bitmap& other) : block_(other.copy_with(other.size())) {}
  Bitmap(Bitmap&&) noexcept = default;
  Bitmap& operator=(Bitmap other) noexcept {
    block_ = std::move(other.block_);
    return *this;
  }

  bool empty() const { return !block_; }
  bool test(uint32_t i) const {
    size_t w = i / 64;
    return w < size() && (words()[w] >> (i % 64) & 1);
  }
  /// Returns false if it was set already.
  bool set(uint32_t i) {
    size_t w = i / 64;
    if (w >= size()) grow(w);
    uint64_t bit = 1ull << (i % 64);
    bool fresh = !(words()[w] & bit);
    words()[w] |= bit;
    return fresh;
  }
  bool reset(uint32_t i) {
    size_t w = i / 64;
    if (w >= size()) return false;
    uint64_t bit = 1ull << (i % 64);
    bool was = words()[w] & bit;
    words()[w] &= ~bit;
    return was;
  }
  /// Sets or resets `count` ordinals from `first` on.
  void fill(uint32_t first, uint32_t count, bool set) {
    for (uint64_t i = first, end = i + count; i < end; i = (i | 63) + 1) {
      if (i / 64 >= size()) {
        if (!set) return;
        grow((end - 1) / 64);
      }
      const uint64_t mask = UINT64_MAX >> (64 - std::min<uint64_t>(end - i, 64)) << i % 64;
      uint64_t& word = words()[i / 64];
      word = set ? word | mask : word & ~mask;
    }
  }
  bool any(uint32_t first, uint32_t count) const {
    return count == 1 ? test(first) : find(first, first + count, true) < first + count;
  }
  /// The first ordinal >= i that is not set (set == false) or is set, below `end`; else `end`.
  uint32_t find(uint32_t i, uint32_t end, bool set) const {
    while (i < end) {
      size_t w = i / 64;
      if (w >= size()) return set ? end : i;
      uint64_t word = (set ? words()[w] : ~words()[w]) >> (i % 64);
      if (word) {
        uint64_t at = i + static_cast<uint32_t>(std::countr_zero(word));
        return at < end ? static_cast<uint32_t>(at) : end;
      }
      i = static_cast<uint32_t>((w + 1) * 64);
    }
    return end;
  }
  void clear() { block_.reset(); }
  size_t memory_bytes() const { return size() * 8; }

 private:
  size_t size() const { return block_ ? block_[0] : 0; }
  uint64_t* words() const { return &block_[1]; }
  [[gnu::noinline]] void grow(size_t word) { block_ = copy_with(word + 1 + word / 2); }
  std::unique_ptr<uint64_t[]> copy_with(size_t word_count) const {
    if (word_count == 0) return nullptr;
    auto block = std::make_unique<uint64_t[]>(1 + word_count);
    block[0] = word_count;
    if (block_) std::copy_n(words(), size(), &block[1]);
    return block;
  }

  std::unique_ptr<uint64_t[]> block_;  // the number of words, and then the words
};

}  // namespace tarry
