#include "storage/due/due_index_heap.h"

#include <array>
#include <utility>

#include "tarrymq/runtime/invariant.h"

namespace tarry {
namespace {

constexpr size_t kFirstCountMax = 256;

constexpr auto is_later = [](const DueItem& a, const DueItem& b) {
  return a.due_ms != b.due_ms ? a.due_ms > b.due_ms : a.sequence > b.sequence;
};

/// Returns a key that has about a quarter of the items before it, and at least one.
DueKey pivot_of(const std::vector<DueItem>& items) {
  std::array<DueKey, 11> sample;
  for (size_t i = 0; i < sample.size(); ++i)
    sample[i] = items[i * items.size() / sample.size()].key();
  std::ranges::nth_element(sample, sample.begin() + 2);
  return sample[2];
}

/// Moves the items before `pivot` out of `items`.
std::vector<DueItem> take_before(std::vector<DueItem>& items, DueKey pivot) {
  std::vector<DueItem> before;
  before.reserve(items.size() / 3);
  for (size_t i = items.size(); i-- > 0;) {
    if (items[i].key() >= pivot) continue;
    before.push_back(std::exchange(items[i], items.back()));
    items.pop_back();
  }
  if (items.size() < items.capacity() / 2) items.shrink_to_fit();
  return before;
}

}  // namespace

void DueHeap::push(const DueItem& item) {
  ++size_;
  const auto pile = std::ranges::partition_point(
      piles_, [key = item.key()](const Pile& one) { return key < one.from; });
  if (pile != piles_.end()) return pile->items.push_back(item);
  first_.push_back(item);
  std::ranges::push_heap(first_, is_later);
  if (first_.size() > 2 * kFirstCountMax) split_first();
}

void DueHeap::pop() {
  --size_;
  std::ranges::pop_heap(first_, is_later);
  first_.pop_back();
  if (first_.empty()) refill_first();
}

/// Makes `first_`, which may have any order and size, a small heap.
void DueHeap::split_first() {
  while (first_.size() > kFirstCountMax) {
    const DueKey pivot = pivot_of(first_);
    std::vector<DueItem> before = take_before(first_, pivot);
    TARRY_INVARIANT(!before.empty());  // No two keys are equal.
    piles_.push_back({pivot, std::exchange(first_, std::move(before))});
  }
  std::ranges::make_heap(first_, is_later);
}

void DueHeap::refill_first() {
  if (piles_.empty()) return;
  first_ = std::move(piles_.back().items);
  piles_.pop_back();
  split_first();
}

void DueHeap::take_later_half(uint64_t bound_ms, std::vector<DueItem>& out) {
  out.clear();
  const size_t wanted = size_ - size_ / 2;
  out.reserve(wanted);
  const auto take_from = [&](std::vector<DueItem>& items) {
    const auto most = static_cast<ptrdiff_t>(std::min(items.size(), wanted - out.size()));
    if (std::cmp_less(most, items.size()))
      std::ranges::nth_element(items, items.end() - most, {}, &DueItem::key);
    const auto from = std::partition(items.end() - most, items.end(),
                                     [&](const DueItem& item) { return item.due_ms <= bound_ms; });
    out.insert(out.end(), from, items.end());
    items.erase(from, items.end());
    items.shrink_to_fit();
    return items.empty();
  };
  auto pile = piles_.begin();
  while (pile != piles_.end() && take_from(pile->items)) ++pile;
  piles_.erase(piles_.begin(), pile);
  if (piles_.empty()) {
    take_from(first_);
    std::ranges::make_heap(first_, is_later);
  }
  size_ -= out.size();
}

}  // namespace tarry
