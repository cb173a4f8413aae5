#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>
#include <utility>
#include <vector>

#include "tarrymq/runtime/run_map.h"
#include "tarrymq/storage/record.h"

namespace tarry {

/// Finds the records that were moved into a log by their origins, until the moves are closed.
class OpenMoves {
 public:
  size_t size() const { return distances_.size(); }
  bool contains(const Origin& origin) const {
    return distances_.find(segment_of(origin), origin.ordinal) != nullptr;
  }
  void add(const Origin& origin, const Position& position) {
    const uint64_t number = uint64_t{position.segment} << 32 | position.ordinal;
    distances_.set(segment_of(origin), origin.ordinal, number - origin.ordinal);
  }
  /// The result has no offset.
  std::optional<Position> take(const Origin& origin) {
    const uint64_t* distance = distances_.find(segment_of(origin), origin.ordinal);
    if (distance == nullptr) return std::nullopt;
    const uint64_t number = origin.ordinal + *distance;
    distances_.erase(segment_of(origin), origin.ordinal);
    return Position{static_cast<uint32_t>(number >> 32), static_cast<uint32_t>(number), 0};
  }
  /// Returns the records of one segment, in ascending order.
  std::vector<uint32_t> ordinals_in(uint32_t segment) const {
    std::vector<uint32_t> ordinals;
    for (const auto& node : distances_.nodes()) {
      if ((node.first + node.value) >> 32 != segment) continue;
      for (uint64_t i = node.first; i < node.end; ++i)
        ordinals.push_back(static_cast<uint32_t>(i + node.value));
    }
    std::ranges::sort(ordinals);
    return ordinals;
  }

 private:
  using Source = std::pair<uint64_t, uint64_t>;
  static Source segment_of(const Origin& origin) {
    return {origin.queue.value, uint64_t{origin.lane} << 32 | origin.segment};
  }

  RunMap<Source, uint64_t> distances_;  // Neighbours that move together go equally far.
};

}  // namespace tarry
