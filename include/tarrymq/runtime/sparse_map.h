#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <vector>

namespace tarry {

/// An ordered map of numbers, for facts about millions of neighbouring messages. Keys share blocks.
/// Each possible key of a block takes less than two bits, and one more for each bit up to the
/// highest in which the block's values have differed. One thread uses it.
class SparseMap {
 public:
  static constexpr uint64_t kBlockKeys = 1024;

  size_t size() const { return size_; }
  bool empty() const { return size_ == 0; }
  size_t memory_bytes() const;

  std::optional<uint64_t> find(uint64_t key) const;
  /// Gives `count` consecutive keys this value.
  void set(uint64_t key, uint64_t value = 0, uint64_t count = 1);
  void erase(uint64_t key, uint64_t count = 1);
  /// Returns the first key that is not below `key`.
  std::optional<uint64_t> key_from(uint64_t key) const;
  /// `see` gets each key, and may change the map.
  template <class See>
  void for_each(const See& see) const {
    for (auto key = key_from(0); key; key = key_from(*key + 1)) see(*key);
  }

 private:
  using Bits = std::array<uint64_t, kBlockKeys / 64>;
  struct Block {
    uint64_t base = 0;
    Bits keys{};
    std::vector<Bits> flips{};  // Entry n has the keys whose values differ from `base` in bit n.
  };

  std::map<uint64_t, Block> blocks_;
  size_t size_ = 0, flips_count_ = 0;
};

}  // namespace tarry
