#pragma once

#include <cstdint>

#include "queue/age_survey.h"
#include "queue/queue_parts.h"
#include "tarrymq/queue/consumer_use.h"

namespace tarry {

/// Copies a queue's figures to its QueueFigures, where other threads read them.
class FigurePublisher {
 public:
  /// What it keeps while the queue sleeps.
  struct Marks {
    uint64_t last_activity = 0, sizes_published_ms = 0;
  };

  /// Call this at the end of each turn.
  void publish(const QueueParts& parts);

  Marks marks;
  AgeSurvey ages;

 private:
  void publish_consumer_use(const QueueContext& queue, const Consumers& consumers);

  ConsumerUse use_;
  bool had_consumers_ = false;
};

}  // namespace tarry
