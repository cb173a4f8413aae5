#pragma once

#include <cstdint>

#include "queue/queue_parts.h"
#include "tarrymq/queue/consumer_use.h"

namespace tarry {

/// Copies a queue's figures to its QueueFigures, where other threads read them.
class FigurePublisher {
 public:
  /// Call this at the end of each turn.
  void publish(const QueueParts& parts);

 private:
  void publish_consumer_use(const QueueContext& queue, const Consumers& consumers);

  ConsumerUse use_;
  bool had_consumers_ = false;
  uint64_t last_activity_ = 0;
  uint64_t sizes_published_ms_ = 0;
};

}  // namespace tarry
