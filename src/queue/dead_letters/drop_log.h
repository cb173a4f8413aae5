#pragma once

#include <cstdint>

#include "queue/core/lazy_timer.h"
#include "queue/core/queue_context.h"

namespace tarry {

/// Counts the messages that a queue drops, and logs them at most once a second (retry-spec 32).
class DropLog {
 public:
  explicit DropLog(QueueContext& queue) : queue_(queue) {}

  // Each `why` must be a literal.

  /// Reports messages that a TTL, a limit or a rejection has removed, as the user has asked.
  void discarded(DeathReason reason, uint64_t count, const char* why);
  /// Reports messages that the broker has given up on, or a delayed one without a route. Returns
  /// true if they go to the trash.
  [[nodiscard]] bool dropped(DeathReason reason, uint64_t count, const char* why);
  /// Reports a move that only some of its targets took.
  void dropped_copy();
  bool is_trash_open(TrashKind kind) const { return why_no_trash(kind) == nullptr; }
  /// Returns is_trash_open(). If it is not, dropped messages are reported as lost.
  [[nodiscard]] bool trash_takes(uint64_t count, TrashKind kind = TrashKind::dropped);
  /// Reports dropped messages that the trash does not keep.
  void lost(uint64_t count, const char* why);
  /// Reports discarded messages that it does not take, unless it is not meant to.
  void not_kept(DeathReason reason, uint64_t count);
  void note_trash(const TrashReport& report);
  /// Logs the drops that have not been logged yet.
  void flush();
  bool used() const { return last_line_ms_ != 0 || unlogged_ + unlogged_lost_ > 0; }

 private:
  struct Cause {
    const char* why = "";
    DeathReason reason{};  // `unused` for dropped_copy()
    bool warns = false, kept = false;
  };
  void report(uint64_t count, Cause cause);
  void log_soon(bool warns);
  void log_drops(uint64_t count) const;
  const char* why_no_trash(TrashKind kind = TrashKind::dropped) const;

  QueueContext& queue_;
  uint64_t last_line_ms_ = 0, unlogged_ = 0, unlogged_lost_ = 0;
  const char* why_lost_ = "";
  Cause last_cause_;
  LazyTimer timer_;
};

}  // namespace tarry
