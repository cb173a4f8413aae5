#pragma once

#include <cstdint>

#include "queue/core/lazy_timer.h"
#include "queue/core/queue_context.h"

namespace tarry {

/// Counts the messages that a queue drops, and logs them at most once a second (retry-spec 32).
class DropLog {
 public:
  explicit DropLog(QueueContext& queue) : queue_(queue) {}

  /// Reports messages that were dropped instead of dead-lettered. `why` must be a literal.
  void dropped(DeathReason reason, uint64_t count, const char* why);
  /// Reports a delayed message without a route, or a move that only some of its targets took.
  void dropped_copy(DeadLetterResult why);
  /// Logs the drops that have not been logged yet.
  void flush();
  bool used() const { return last_line_ms_ != 0 || unlogged_ > 0; }

 private:
  struct Cause {
    const char* why = "";
    DeathReason reason{};  // `unused` for dropped_copy()
    bool warns = false;
  };
  void report(uint64_t count, Cause cause);

  QueueContext& queue_;
  uint64_t last_line_ms_ = 0, unlogged_ = 0;
  Cause last_cause_;
  LazyTimer timer_;
};

}  // namespace tarry
