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
    if (w >= size()) block_ = copy_with(w + 1 + w / 2);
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
