#pragma once

#include <bit>
#include <cstddef>
#include <cstdint>
#include <map>
#include <utility>
#include <vector>

namespace tarry {

/// An ordered map whose neighbouring keys share a node, so that a long run of messages costs little
/// more than their values.
template <class Value>
class SparseMap {
 public:
  size_t size() const { return size_; }
  bool empty() const { return size_ == 0; }
  size_t memory_bytes() const { return nodes_.size() * 112 + size_ * sizeof(Value); }

  const Value* find(uint64_t key) const {
    const auto it = nodes_.find(key / 64);
    if (it == nodes_.end() || !(it->second.keys & bit_of(key))) return nullptr;
    return &it->second.values[static_cast<size_t>(it->second.rank_of(key))];
  }
  /// Returns false, and changes nothing, if the key is there already.
  bool add(uint64_t key, const Value& value = {}) {
    Node& node = nodes_[key / 64];
    if (node.keys & bit_of(key)) return false;
    node.values.insert(node.values.begin() + node.rank_of(key), value);
    node.keys |= bit_of(key);
    ++size_;
    return true;
  }
  void erase(uint64_t key) {
    const auto it = nodes_.find(key / 64);
    if (it == nodes_.end() || !(it->second.keys & bit_of(key))) return;
    Node& node = it->second;
    node.values.erase(node.values.begin() + node.rank_of(key));
    node.keys &= ~bit_of(key);
    --size_;
    if (node.keys == 0)
      nodes_.erase(it);
    else if (node.values.size() * 4 <= node.values.capacity())
      node.values.shrink_to_fit();
  }
  /// The map must not be empty.
  uint64_t first_key() const {
    const auto& [number, node] = *nodes_.begin();
    return number * 64 + static_cast<uint64_t>(std::countr_zero(node.keys));
  }
  /// Returns the first key that is not below `key`, or else the first of all.
  uint64_t key_from(uint64_t key) const {
    for (auto it = nodes_.lower_bound(key / 64); it != nodes_.end(); ++it) {
      const uint64_t keys = it->second.keys & (it->first == key / 64 ? -bit_of(key) : UINT64_MAX);
      if (keys != 0) return it->first * 64 + static_cast<uint64_t>(std::countr_zero(keys));
    }
    return first_key();
  }
  template <class See>
  void for_each(const See& see) const {
    for (const auto& [number, node] : nodes_) {
      auto value = node.values.begin();
      for (uint64_t keys = node.keys; keys != 0; keys &= keys - 1)
        see(number * 64 + static_cast<uint64_t>(std::countr_zero(keys)), *value++);
    }
  }

 private:
  struct Node {
    uint64_t keys = 0;
    std::vector<Value> values;  // in the order of the keys
    int rank_of(uint64_t key) const { return std::popcount(keys & (bit_of(key) - 1)); }
  };
  static uint64_t bit_of(uint64_t key) { return uint64_t{1} << key % 64; }

  std::map<uint64_t, Node> nodes_;
  size_t size_ = 0;
};

}  // namespace tarry
