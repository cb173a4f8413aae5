#pragma once

#include <cstdint>
#include <utility>

#include "queue/core/lazy_timer.h"
#include "queue/core/queue_context.h"

namespace tarry {

/// Notices that the system's clock has been stepped since a job was planned (job-spec 27).
///
/// A planned job waits in broker time and has no delay. In place of one, its entry and its park
/// event have a *mark*, which says how far the clock was ahead of broker time. That shows which
/// jobs are off after a restart or a failover too, without reading any. Only the queue's shard may
/// use it.
class ClockWatch {
 public:
  /// The mark of a job that follows no clock, because an operator or an import has chosen its time.
  /// A planned job that was stored without a mark has this delay too.
  static constexpr uint32_t kNoMark = 1000;

  explicit ClockWatch(QueueContext& queue) : queue_(queue) {}

  /// Returns the mark for a time that has just been converted with this difference.
  uint32_t mark_for(int64_t ahead_ms);
  void read_clock();
  /// Compares a mark with the latest reading.
  bool is_off(uint32_t mark) const;
  void note_recovered(uint32_t mark);
  /// Returns true once for each time that some jobs may have become off.
  bool take_step() { return std::exchange(stepped_, false); }
  /// Reads the clock once a second while `on`, and asks for a turn after a step.
  void keep_watching(bool on);

 private:
  QueueContext& queue_;
  LazyTimer timer_;
  uint32_t mark_ = kNoMark;  // of the latest reading
  bool stepped_ = false;
};

}  // namespace tarry
