#pragma once

#include <cstdint>

#include "queue/queue_parts.h"
#include "tarrymq/queue/consumer_use.h"

namespace tarry {

/// Publishes the figures of age and work. They cost a look at every consumer and lane, so a busy
/// queue renews them only a few times a second.
class AgeSurvey {
 public:
  /// Returns true if it has made a survey.
  bool end_turn(const QueueParts& parts, uint64_t ready) {
    // A plain queue at work only has to wait for its next survey.
    if (!timer_.scheduled() || parts.queue.now_ms() >= next_ms_ || parts.queue.flow ||
        parts.settlement.unacked() == 0)
      return renew(parts, ready);
    parts.queue.figures().set(Figure::deliverable, ready + outside_);
    return false;
  }
  void survey_in_next_turn() { next_ms_ = 0; }
  void note_feed_backlog(QueueContext& queue, uint64_t count, uint64_t since_ms);
  bool idle() const { return feed_since_ms_ == UINT64_MAX; }
  void close() { timer_.cancel(); }

 private:
  bool renew(const QueueParts& parts, uint64_t ready);
  void survey(const QueueParts& parts);
  uint64_t ready_since_ms(const QueueParts& parts);
  void publish_work(const QueueContext& queue, const WorkDone& done);

  LazyTimer timer_;
  uint64_t next_ms_ = 0;
  uint64_t feed_since_ms_ = UINT64_MAX;
  uint64_t outside_ = 0;  // messages that wait for room, in the stream or in the companion
  uint64_t first_packed_ = 0, first_packed_ms_ = 0;
  uint64_t long_work_seen_ms_ = 0;
  bool shows_ages_ = false;
};

/// Copies a queue's figures to its QueueFigures, where other threads read them.
class FigurePublisher {
 public:
  /// What it keeps while the queue sleeps.
  struct Marks {
    uint64_t last_activity = 0, sizes_published_ms = 0;
    uint64_t head = 0;  // It changes when another message may have become the next one.
  };

  /// Call this at the end of each turn.
  void publish(const QueueParts& parts);
  /// Reads the next message for its timestamp. If that takes a disk read, a later turn finishes it.
  void read_head(const QueueParts& parts);

  Marks marks;
  AgeSurvey ages;

 private:
  void follow_head(const QueueParts& parts);
  void publish_consumer_use(const QueueContext& queue, const Consumers& consumers);

  ConsumerUse use_;
  bool had_consumers_ = false;
};

}  // namespace tarry
