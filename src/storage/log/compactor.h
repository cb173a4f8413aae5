#pragma once

#include "storage/log/log_reader.h"

namespace tarry {

/// Reports whether MessageLog::read_parked() may still read the head of a record that is gone.
bool batch_needs_gone_records(const Segment& segment);

/// Decides when a log's segments give disk space back: as holes where records are gone
/// (segment/compaction.h), and by a shorter ack log (ack_rewrite.h). Other threads do the work.
class Compactor {
 public:
  Compactor(LogContext& log, LogReader& reader) : log_(log), reader_(reader) {}

  /// Reports whether the segment would be compacted if the log were at rest.
  bool has_work_at_rest(const Segment& segment) const {
    return worth_rewriting(segment, true) || worth_compacting(segment, true);
  }
  void events_handed_over(const Segment& segment);
  void tick(bool idle);
  /// Reports whether the disk has room to begin a history in the segment, or to extend one.
  bool has_room_for_history(const Segment& segment, bool begins) const {
    return segment.attempts().text_bytes() < kSmallHistoriesBytes ||
           history_bytes_ <= history_bytes_max() / (begins ? 2 : 1);
  }
  /// Each begins, goes on or does nothing. It returns true if it wants to be asked again soon.
  bool compact_records(Segment& segment);
  bool compact_acks(Segment& segment);

  /// Makes the segment's next compaction one that wipes these records. Requires that the segment is
  /// sealed and written, and has no compaction.
  std::shared_ptr<Compaction> begin_wipe(Segment& segment, std::vector<OrdinalRun> gone);
  /// These rewrite an ack log whether or not that saves space.
  void begin_rewrite(Segment& segment);
  void continue_rewrite(Segment& segment);

 private:
  static constexpr uint64_t kRestTicks = 25;
  static constexpr uint64_t kSmallHistoriesBytes = uint64_t{64} << 10;
  uint64_t history_bytes_max() const;
  /// Reports whether nothing was appended, settled or handed over for five seconds.
  bool at_rest() const { return quiet_ticks_ >= kRestTicks; }
  bool worth_compacting(const Segment& segment, bool pressing) const;
  bool may_compact(const Segment& segment) const;
  std::shared_ptr<Compaction> make_compaction(Segment& segment, std::vector<OrdinalRun> gone);
  void finish_compaction(Compaction& work, const Result<uint64_t>& punched);
  bool worth_rewriting(const Segment& segment, bool at_rest) const;
  void finish_rewrite(Segment& segment);

  LogContext& log_;
  LogReader& reader_;
  uint64_t quiet_ticks_ = 0;
  SteadyTime next_rewrite_;  // set after a failure
  uint64_t history_bytes_ = 0;  // at the last tick
  bool warned_of_histories_ = false;
};

}  // namespace tarry
