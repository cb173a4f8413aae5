#pragma once

#include <utility>

#include "queue/consumers/consumers.h"
#include "queue/core/lazy_timer.h"
#include "queue/core/queue_context.h"
#include "queue/dead_letters/dead_letter_stage.h"

namespace tarry {

/// Decides when a queue deletes itself: when an auto-delete queue loses its last consumer, or when
/// nobody has used the queue for x-expires. The actor carries that out at the end of the turn.
class AutoDeletion {
 public:
  AutoDeletion(QueueContext& queue, const DeadLetterStage& dead_letters, const Consumers& consumers)
      : queue_(queue), dead_letters_(dead_letters), consumers_(consumers) {}

  /// A consumer that comes in the same turn keeps the queue.
  bool due() const { return triggered_ && consumers_.count() == 0; }
  /// Returns due(), and forgets the trigger.
  bool take_due() { return std::exchange(triggered_, false) && consumers_.count() == 0; }

  void note_use() { last_use_ = queue_.shard.steady_now(); }
  SteadyTime last_use() const { return last_use_; }
  void set_last_use(SteadyTime time) { last_use_ = time; }
  void note_consumer_left();
  /// Starts to watch x-expires. Call it again when the settings have changed.
  void watch();
  bool idle() const { return !triggered_ && !timer_.scheduled(); }
  void close() { timer_.cancel(); }

 private:
  QueueContext& queue_;
  const DeadLetterStage& dead_letters_;
  const Consumers& consumers_;
  SteadyTime last_use_;
  LazyTimer timer_;
  bool triggered_ = false;
};

}  // namespace tarry
