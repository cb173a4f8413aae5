#pragma once

#include <array>
#include <cstdint>
#include <vector>

#include "tarrymq/storage/scratch_pages.h"

namespace tarry {

/// A hash table of numbers other than 0, in scratch pages. Each page holds a range of hashes and is
/// split when it fills, so a look-up touches one page and growth never moves more than one.
class KeyTable {
 public:
  explicit KeyTable(ScratchPages& pages) : pages_(pages) {}
  ~KeyTable() { clear(); }
  KeyTable(const KeyTable&) = delete;
  KeyTable& operator=(const KeyTable&) = delete;

  /// Returns the value with this hash that `matches`, or 0.
  template <class Matches>
  uint32_t find(uint32_t hash, const Matches& matches) {
    if (ranges_.empty()) return 0;
    const auto& slots = *reinterpret_cast<const Slots*>(pages_.read(range_of(hash).page));
    for (size_t i = hash % kSlots; slots[i].value != 0; i = (i + 1) % kSlots) {
      if (slots[i].hash == hash && matches(slots[i].value)) return slots[i].value;
    }
    return 0;
  }
  void add(uint32_t hash, uint32_t value);
  /// The value must be in the table.
  void erase(uint32_t hash, uint32_t value);
  void clear();

 private:
  struct Slot {
    uint32_t hash, value;
  };
  static constexpr size_t kSlots = ScratchPages::kPageBytes / sizeof(Slot);
  using Slots = std::array<Slot, kSlots>;
  struct Range {
    ScratchPages::Id page = 0;
    uint16_t count = 0;
    uint8_t bits = 0;  // Its hashes agree in this many leading bits.
  };

  size_t prefix_of(uint32_t hash) const { return uint64_t{hash} * directory_.size() >> 32; }
  Range& range_of(uint32_t hash) { return ranges_[directory_[prefix_of(hash)]]; }
  Slots& slots_of(const Range& range) { return *reinterpret_cast<Slots*>(pages_.edit(range.page)); }
  void add_first_range();
  void split(uint32_t hash);

  ScratchPages& pages_;
  std::vector<Range> ranges_;
  std::vector<uint32_t> directory_;  // the index of the range for each prefix of a hash
};

}  // namespace tarry
