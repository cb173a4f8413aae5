#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <vector>

#include "storage/due/due_store.h"

namespace tarry {

/// A priority queue of entries, earliest on top. One heap of them all would miss the processor's
/// cache at each step, so only the earliest few form a heap. The others lie unsorted in piles,
/// each of which has a range of keys, and a pile is split as in quicksort when its turn comes.
class DueHeap {
 public:
  bool empty() const { return size_ == 0; }
  size_t size() const { return size_; }
  const DueItem& top() const { return first_.front(); }

  void push(const DueItem& item);
  void pop();
  /// Moves the later half of the entries to `out`, but none with due_ms <= `bound_ms`. O(size).
  void take_later_half(uint64_t bound_ms, std::vector<DueItem>& out);
  void clear() { *this = {}; }

  /// Shows the entries from `from` to `last` in no order, and some others. `last` may fall
  /// meanwhile. `see` may change an entry only with DueItem::kill().
  template <class See>
  void for_each_between(DueKey from, const DueKey& last, See see) {
    std::ranges::for_each(first_, see);
    for (size_t i = piles_.size(); i-- > 0 && piles_[i].from <= last;) {
      if (i == 0 || from < piles_[i - 1].from) std::ranges::for_each(piles_[i].items, see);
    }
  }

 private:
  struct Pile {
    DueKey from;                 // It ends where the next later pile begins.
    std::vector<DueItem> items;  // not empty
  };
  void split_first();
  void refill_first();

  std::vector<DueItem> first_;  // a heap, which is empty only if all is
  std::vector<Pile> piles_;     // latest first
  size_t size_ = 0;
};

}  // namespace tarry
