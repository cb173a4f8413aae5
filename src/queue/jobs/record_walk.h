#pragma once

#include <cstdint>
#include <optional>

#include "queue/queue_parts.h"

namespace tarry {

/// Visits the records of a queue in bounded steps, and in the order in which they are cheapest to
/// read: the segments of each lane from the newest to the oldest, and each segment from its start.
/// It leaves out what is appended to a segment after the walk has entered it.
class RecordWalk {
 public:
  enum class Next : uint8_t {
    record,
    segment,  ///< leaves out the rest of the segment
    lane,     ///< leaves out the rest of the lane
    wait,     ///< for the disk, and then visits the record again
  };
  class Visitor {
   public:
    virtual ~Visitor() = default;
    virtual Next enter(const SegmentView& segment) = 0;
    /// The record is not gone. The visitor charges the budget for what it reads.
    virtual Next visit(Lane& lane, const SegmentView& segment, const Position& position,
                       Standing standing) = 0;
    /// Follows the last record of a segment, unless the whole segment is gone by then.
    virtual void leave(const SegmentView&) {}
  };

  /// Returns true at the end. Otherwise a turn follows when it can go on.
  bool advance(const QueueParts& parts, Visitor& visitor);
  /// Returns true if the last call got any further.
  bool has_moved() const { return moved_; }

 private:
  Next walk_segment(const QueueParts& parts, Visitor& visitor, Lane& lane,
                    const SegmentView& segment);

  int lane_ = UINT8_MAX;
  uint32_t segment_ = UINT32_MAX;
  uint32_t ordinal_ = 0;
  std::optional<uint32_t> end_;  // of the segment, once the walk has entered it
  bool moved_ = false;
};

}  // namespace tarry
