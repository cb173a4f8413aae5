#pragma once

#include <algorithm>
#include <cstdint>
#include <vector>

#include "storage/segment/look_ups.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry {

/// Knows where the records of a segment begin that the cursor has handed out. Deliveries are
/// settled by their ordinals, so the offset of one that fails would otherwise cost a walk through
/// its neighbours. It may forget any of them.
class TakenPlaces {
 public:
  size_t size() const { return places_.size(); }
  size_t memory_bytes() const { return places_.capacity() * sizeof(LookUps::Place); }
  bool is_full() const { return places_.size() == places_.capacity(); }

  /// The ordinals must ascend. Call make_room() first if it is full.
  void add(LookUps::Place place) { places_.push_back(place); }
  /// Returns 0 if the offset is not known.
  uint32_t offset_of(uint32_t ordinal) const {
    if (places_.empty() || ordinal > places_.back().ordinal) return 0;
    const size_t behind = places_.back().ordinal - ordinal;  // unless some were dropped in between
    auto at = places_.end() - 1 - static_cast<ptrdiff_t>(std::min(behind, places_.size() - 1));
    if (at->ordinal != ordinal)
      at = std::ranges::lower_bound(at, places_.end(), ordinal, {}, &LookUps::Place::ordinal);
    return at->ordinal == ordinal ? at->offset : 0;
  }

  /// Drops the ordinals below `first`, and those for which `is_done` is true.
  template <class IsDone>
  void drop(uint32_t first, IsDone is_done) {
    const auto from = std::ranges::lower_bound(places_, first, {}, &LookUps::Place::ordinal);
    auto end = places_.begin();
    for (auto it = from; it != places_.end(); ++it) {
      if (!is_done(it->ordinal)) *end++ = *it;
    }
    places_.erase(end, places_.end());
  }
  /// Leaves half of the room free, so that drop() costs little for each record.
  void make_room() {
    constexpr size_t kPlacesMin = 16, kPlacesWithoutMemory = 128;
    const size_t room = places_.capacity();
    if (places_.size() < room / 2) return;
    const MemoryPool& pool = process_memory.read_windows;
    if (room >= kPlacesWithoutMemory && pool.used() >= pool.left()) return places_.resize(room / 2);
    places_.reserve(std::max(2 * room, kPlacesMin));
    claim_.set_whole_kib(memory_bytes());
  }
  void shrink() {
    if (places_.size() > places_.capacity() / 4) return;
    places_.shrink_to_fit();
    claim_.set_whole_kib(memory_bytes());
  }

 private:
  std::vector<LookUps::Place> places_;
  MemoryClaim claim_{process_memory.read_windows};
};

}  // namespace tarry
