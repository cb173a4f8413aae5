#include "queue/jobs/record_walk.h"

namespace tarry {

bool RecordWalk::advance(const QueueParts& parts, Visitor& visitor) {
  moved_ = false;
  for (; lane_ >= 0; --lane_, segment_ = UINT32_MAX, end_.reset()) {
    Lane* lane = parts.lanes.find(static_cast<uint8_t>(lane_));
    while (const auto segment =
               lane ? FailureLog(*lane->log).latest_segment(segment_) : std::nullopt) {
      if (std::exchange(segment_, segment->number()) != segment->number()) end_.reset();
      const Next next = walk_segment(parts, visitor, *lane, *segment);
      if (next == Next::wait) return false;
      moved_ = true;
      end_.reset();
      if (next == Next::lane || segment_-- == 0) break;
    }
  }
  return true;
}

RecordWalk::Next RecordWalk::walk_segment(const QueueParts& parts, Visitor& visitor, Lane& lane,
                                          const SegmentView& segment) {
  // A record that needs no read is this much cheaper than a step.
  constexpr uint32_t kRecordsPerStep = 16;
  if (!end_) {
    if (const Next next = visitor.enter(segment); next != Next::record) return next;
    ordinal_ = segment.begin();
    end_ = segment.end();
  }
  for (; ordinal_ < *end_; ++ordinal_, moved_ = true) {
    if (ordinal_ % kRecordsPerStep == 0) parts.work.count_steps(1);
    const Standing standing = segment.standing(ordinal_);
    if (standing == Standing::gone && ordinal_ % kRecordsPerStep != 0) continue;
    if (!parts.work.may_step()) return Next::wait;
    if (standing == Standing::gone) continue;
    const Next next = visitor.visit(lane, segment, {segment_, ordinal_, 0}, standing);
    if (next != Next::record) return next;
  }
  visitor.leave(segment);
  return Next::segment;
}

}  // namespace tarry
