#pragma once

#include <deque>
#include <memory>
#include <optional>

#include "storage/log/segment.h"
#include "tarrymq/runtime/timer_wheel.h"

namespace tarry {

/// Keeps a durable log's young segments whole, so that a start finds the ids of their settled
/// records (job-spec 14). It takes over those in which everything is gone, so they cost the log
/// nothing. It belongs to the log's shard, and storage/job_log.cc implements it.
class LogWindow {
 public:
  explicit LogWindow(LogContext& log);

  void set_length(uint32_t length_ms);
  /// Returns how long a segment should take records, since the last one keeps all the others.
  int64_t segment_life_ms() const;
  /// A sweep follows each change of the answer, and comes before the next hand-over.
  bool is_young(const Segment& segment) const { return segment.persistent_ms > ended_ms_; }
  /// Takes over the files of a segment that leaves the log.
  void keep(const Segment& segment);
  /// Returns the first kept segment that has at least this number, or null.
  Segment* first_from(uint32_t number) const;
  /// Removes what has become old. Returns true if it wants to be called again soon.
  bool tick();
  void remove_all();

  size_t segment_count() const { return kept_.size(); }
  uint64_t disk_bytes() const { return disk_bytes_; }

 private:
  void read_clock();
  void make_room();
  void remove_oldest();

  LogContext& log_;
  uint32_t length_ms_ = 0;
  uint64_t ended_ms_ = UINT64_MAX;             // What was published until then is old.
  std::deque<std::unique_ptr<Segment>> kept_;  // ascending
  uint64_t disk_bytes_ = 0;
  SteadyTime next_room_;
  std::optional<SteadyTime> alarm_since_;
  Timer timer_;
};

}  // namespace tarry
