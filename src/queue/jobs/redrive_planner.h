#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <vector>

#include "tarrymq/queue/redrive.h"

namespace tarry {

/// Collects the messages that a redrive's scan finds ready, and turns them into the plan's ranges.
/// It needs those that the filter refuses too, because they would otherwise split the ranges.
class RedrivePlanner {
 public:
  /// The plan is stored as one definition. Beyond this many ranges, it stops recording gaps.
  static constexpr size_t kRangesMax = 16'384;

  void add(uint8_t lane, const Position& position, bool matches);
  /// Returns an entry for each lane that has a match.
  std::vector<RedrivePlan::End> ends() &&;

 private:
  struct Range {
    Position first, end;  // `end` is not part of it
  };
  struct Found {
    std::vector<Range> ranges;
    std::optional<Position> last_match;
  };
  std::map<uint8_t, Found> lanes_;
  size_t range_count_ = 0;
};

}  // namespace tarry
