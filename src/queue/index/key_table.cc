#include "queue/index/key_table.h"

#include <utility>

namespace tarry {

[[gnu::noinline]] void KeyTable::add_first_range() {
  ranges_.push_back({pages_.add()});
  directory_.push_back(0);
}

void KeyTable::add(uint32_t hash, uint32_t value) {
  if (ranges_.empty()) add_first_range();
  Range& range = range_of(hash);
  Slots& slots = slots_of(range);
  size_t i = hash % kSlots;
  while (slots[i].value != 0) i = (i + 1) % kSlots;
  slots[i] = {hash, value};
  if (++range.count > kSlots / 4 * 3) split(hash);
}

[[gnu::noinline]] void KeyTable::split(uint32_t hash) {
  Range& range = range_of(hash);
  const Slots old = std::exchange(slots_of(range), {});
  range.count = 0;
  const uint8_t bits = ++range.bits;
  if (directory_.size() >> bits == 0) {
    directory_.resize(2 * directory_.size());
    for (size_t i = directory_.size(); i-- > 0;) directory_[i] = directory_[i / 2];
  }
  const size_t half = directory_.size() >> bits, first = prefix_of(hash) & ~(half - 1);
  for (size_t i = first; i < first + half; ++i)
    directory_[i] = static_cast<uint32_t>(ranges_.size());
  ranges_.push_back({pages_.add(), 0, bits});
  for (const Slot& slot : old) {
    if (slot.value != 0) add(slot.hash, slot.value);
  }
}

void KeyTable::erase(uint32_t hash, uint32_t value) {
  Range& range = range_of(hash);
  Slots& slots = slots_of(range);
  size_t gap = hash % kSlots;
  while (slots[gap].value != value) gap = (gap + 1) % kSlots;
  // A slot behind the gap moves up if a search for it would stop at the gap.
  for (size_t i = (gap + 1) % kSlots; slots[i].value != 0; i = (i + 1) % kSlots) {
    if ((i - slots[i].hash) % kSlots >= (i - gap) % kSlots) slots[std::exchange(gap, i)] = slots[i];
  }
  slots[gap] = {};
  --range.count;
}

void KeyTable::clear() {
  for (const Range& range : ranges_)
    pages_.remove(range.page, range.count == 0 ? 0 : sizeof(Slots));
  ranges_.clear();
  directory_.clear();
  if (ranges_.capacity() == 1) return;
  ranges_.shrink_to_fit();
  directory_.shrink_to_fit();
}

}  // namespace tarry
