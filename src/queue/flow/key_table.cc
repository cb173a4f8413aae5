#include "queue/flow/key_table.h"

#include <iterator>
#include <utility>

namespace tarry {

void KeyTable::add(uint32_t hash, uint32_t value) {
  if (ranges_.empty()) ranges_[UINT32_MAX].page = pages_.add();
  const auto range = range_of(hash);
  Slots& slots = slots_of(range->second);
  size_t i = hash % kSlots;
  while (slots[i].value != 0) i = (i + 1) % kSlots;
  slots[i] = {hash, value};
  if (++range->second.count > kSlots / 4 * 3) split(range);
}

void KeyTable::split(Ranges::iterator range) {
  const uint32_t least = range == ranges_.begin() ? 0 : std::prev(range)->first + 1;
  const Slots old = std::exchange(slots_of(range->second), {});
  range->second.count = 0;
  ranges_[least + (range->first - least) / 2].page = pages_.add();
  for (const Slot& slot : old) {
    if (slot.value != 0) add(slot.hash, slot.value);
  }
}

void KeyTable::erase(uint32_t hash, uint32_t value) {
  Range& range = range_of(hash)->second;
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
  for (const auto& [hash, range] : std::exchange(ranges_, {})) pages_.remove(range.page);
}

}  // namespace tarry
