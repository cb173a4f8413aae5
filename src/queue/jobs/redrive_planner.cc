#include "queue/jobs/redrive_planner.h"

#include <algorithm>
#include <utility>

namespace tarry {

bool RedrivePlan::covers(uint8_t lane, const Position& position) const {
  const auto end = std::ranges::find(ends, lane, &End::lane);
  if (end == ends.end() || position > end->last) return false;
  const auto next_bound = std::upper_bound(end->gaps.begin(), end->gaps.end(), position);
  return (next_bound - end->gaps.begin()) % 2 == 0;
}

void RedrivePlanner::add(uint8_t lane, const Position& position, bool matches) {
  Found& found = lanes_[lane];
  if (matches) found.last_match = std::max(found.last_match.value_or(position), position);
  const Position next{position.segment, position.ordinal + 1, 0};
  if (!found.ranges.empty()) {
    Position& end = found.ranges.back().end;
    if (position == end || (range_count_ >= kRangesMax && position > end)) {
      end = next;
      return;
    }
  }
  found.ranges.push_back({position, next});
  ++range_count_;
}

std::vector<RedrivePlan::End> RedrivePlanner::ends() && {
  std::vector<RedrivePlan::End> ends;
  for (auto& [lane, found] : std::exchange(lanes_, {})) {
    if (!found.last_match) continue;
    RedrivePlan::End end{lane, *found.last_match};
    // The scan visits returned and requeued messages first, wherever they lie.
    std::sort(found.ranges.begin(), found.ranges.end(),
              [](const Range& a, const Range& b) { return a.first < b.first; });
    Position covered;
    for (const Range& range : found.ranges) {
      if (range.first > end.last) break;
      if (covered < range.first) end.gaps.insert(end.gaps.end(), {covered, range.first});
      covered = std::max(covered, range.end);
    }
    ends.push_back(std::move(end));
  }
  return ends;
}

}  // namespace tarry
