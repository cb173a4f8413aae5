#pragma once

#include <cstdint>

#include "queue/ready/lanes.h"

namespace tarry {

/// Handles the messages that come back while the disk refuses writes (retry-spec 28,
/// docs/reference/guarantees.md). Their attempt cannot be counted, so no delivery limit would end a
/// loop of rejections. They are therefore delivered again at a limited rate.
class PacedRequeues {
 public:
  PacedRequeues(QueueContext& queue, Lanes& lanes) : queue_(queue), lanes_(lanes) {}

  /// Requeues messages with the counter that they had, and writes nothing.
  void requeue(Lane& lane, const Run& run, uint32_t counter, uint64_t body_bytes);
  /// Allows the next redeliveries, or all of them once the disk works. Call it at each disk check.
  void check_disk();

 private:
  void pace_unstored_requeues(Lane& lane);

  QueueContext& queue_;
  Lanes& lanes_;
  uint64_t last_log_ms_ = 0, unlogged_ = 0;
};

}  // namespace tarry
