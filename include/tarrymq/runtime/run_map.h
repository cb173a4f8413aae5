#pragma once

#include <cstddef>
#include <cstdint>
#include <iterator>
#include <set>
#include <utility>

namespace tarry {

/// An ordered map whose key is a group and a number. Consecutive numbers that are added in order
/// and have equal values share a node, so they come and go without an allocation. One thread uses
/// it.
template <class Group, class Value>
class RunMap {
 public:
  struct Node {
    Group group;
    mutable uint64_t first, end;  // Nodes never overlap, so changing these keeps their order.
    Value value;
  };

  /// Returns the number of keys.
  size_t size() const { return size_; }
  bool empty() const { return size_ == 0; }
  const auto& nodes() const { return nodes_; }
  const Node& front() const { return *nodes_.begin(); }

  /// The result is valid until the next change.
  const Value* find(const Group& group, uint64_t number) const {
    const auto node = node_of({group, number});
    return node == nodes_.end() ? nullptr : &node->value;
  }
  /// Gives `count` consecutive keys this value.
  void set(const Group& group, uint64_t first, Value value, uint64_t count = 1) {
    const auto next = behind({group, first + count - 1});
    const Node* before = next == nodes_.begin() ? nullptr : &*std::prev(next);
    const uint64_t reach = before && before->group == group ? before->end : 0;
    if (reach > first) [[unlikely]] {
      for (uint64_t i = 0; i < count; ++i) erase(group, first + i);
      return set(group, first, std::move(value), count);
    }
    size_ += count;
    if (reach != 0 && reach == first && before->value == value) {
      before->end += count;
    } else {
      nodes_.insert(next, Node{group, first, first + count, std::move(value)});
    }
  }
  /// Returns false if the key is not there.
  bool erase(const Group& group, uint64_t number) {
    const auto node = node_of({group, number});
    if (node == nodes_.end()) return false;
    --size_;
    if (number == node->first) {
      if (++node->first == node->end) nodes_.erase(node);
    } else if (const uint64_t end = std::exchange(node->end, number); number + 1 < end) {
      nodes_.insert(std::next(node), Node{group, number + 1, end, node->value});
    }
    return true;
  }

 private:
  struct Key {
    Group group;
    uint64_t first;
  };
  struct Less {
    using is_transparent = void;
    bool operator()(const auto& a, const auto& b) const {
      return a.group == b.group ? a.first < b.first : a.group < b.group;
    }
  };
  using Iterator = typename std::set<Node, Less>::const_iterator;

  // Keys mostly come at the back and leave at the front, so these two look there first.
  Iterator behind(const Key& key) const {
    return nodes_.empty() || Less()(*nodes_.rbegin(), key) ? nodes_.end() : nodes_.upper_bound(key);
  }
  Iterator node_of(const Key& key) const {
    if (nodes_.empty() || (front().group == key.group && front().first == key.first))
      return nodes_.begin();
    auto node = behind(key);
    if (node == nodes_.begin()) return nodes_.end();
    --node;
    return node->group == key.group && key.first < node->end ? node : nodes_.end();
  }

  std::set<Node, Less> nodes_;
  size_t size_ = 0;
};

}  // namespace tarry
