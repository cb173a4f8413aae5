#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "tarrymq/storage/message_log.h"

// The side of a MessageLog that tells which records have failed and how, and how old they are.
// Nothing here blocks or changes the state of a record.
namespace tarry {

struct Segment;

/// Where a record is, in the words of an operator.
enum class Standing : uint8_t { gone, ready, out, waiting, planned, dying };

/// What the log's owner has counted in a segment. The log only keeps it.
struct SegmentTally {
  std::optional<uint64_t> stamp;  // SegmentView::stamp() when the counting began
  std::vector<std::pair<uint16_t, uint32_t>> counts;  // records by label
};

/// One segment of a log. It is valid until the end of the turn's stage, like a Fetched.
class SegmentView {
 public:
  uint32_t number() const;
  /// The records that are not gone have ordinals in [begin(), end()).
  uint32_t begin() const;
  uint32_t end() const;
  bool may_hold_letters() const;
  bool may_hold_waiting() const;
  /// Changes whenever a record comes or changes its state, except that a fresh one is taken.
  uint64_t stamp() const;

  Standing standing(uint32_t ordinal) const;
  bool has_error(uint32_t ordinal) const;
  bool has_attempts(uint32_t ordinal) const;
  /// Reads a record. `behind` gets the offset of the next one.
  Fetch read(const Position& position, Fetched& out, uint32_t& behind) const;
  /// These two give "" for a record that has none.
  Fetch error(uint32_t ordinal, std::string& out) const;
  Fetch attempts(uint32_t ordinal, std::string& out) const;
  /// Replaces the history of a record, which has at most 4 KiB. It is as durable as the record's
  /// next change. A first history is not kept while too much memory goes into knowing of them.
  /// While disk space is short, the history may be removed instead.
  /// `count` may be a result of count_alike().
  void set_attempts(uint32_t ordinal, std::string_view attempts, uint32_t count = 1) const;
  /// Returns how many live records in a row, from 1 to `most`, are known to have `attempts`, which
  /// is the history of the first. It reads nothing.
  uint32_t count_alike(uint32_t ordinal, std::string_view attempts, uint32_t most) const;

  /// The owner may give each record a label, to save reading it again. It is 0 at first and after
  /// each rejection. While memory is short, a segment without labels gets none.
  uint16_t label(uint32_t ordinal) const;
  void set_label(uint32_t ordinal, uint16_t label) const;
  SegmentTally& tally() const;

 private:
  friend class FailureLog;
  SegmentView(LogState& log, Segment& segment) : log_(&log), segment_(&segment) {}
  LogState* log_;
  Segment* segment_;
};

class FailureLog {
 public:
  explicit FailureLog(MessageLog& log) : log_(*log.state_) {}

  /// Returns the segment of a record that is not gone.
  std::optional<SegmentView> segment_of(const Position& position) const;
  /// Returns the latest segment up to this number that still has records.
  std::optional<SegmentView> latest_segment(uint32_t number_max = UINT32_MAX) const;
  /// Returns the random number of a segment that has live records or is in a window, or else 0.
  uint64_t incarnation_of(uint32_t segment) const;
  bool may_hold_letters() const;
  /// The record that was just appended may be a dead letter, although it has no hops.
  void note_letter() const;
  /// Estimates the space from the first live record of each segment on, written or not.
  uint64_t held_bytes() const;
  /// These tell when a live record and the first fresh one were published. They read only the head.
  Fetch published_ms(const Position& position, uint64_t& out) const;
  Fetch first_fresh_ms(uint64_t& out) const;
  /// Returns whether the record has ever been parked, and whether it was planned the last time.
  bool has_waited(const Position& position) const;
  bool was_planned(const Position& position) const;
  /// Returns how many of a record's `counter` returns were failures. All were, unless
  /// set_failures() has said otherwise.
  uint32_t failures(const Position& position, uint32_t counter) const;
  /// Call this before the counters are raised. It stores nothing while both numbers stay equal.
  void set_failures(const Run& run, uint32_t failures, uint32_t counter) const;
  /// The wait of a parked record is over, so it counts as ready.
  void note_due(const Position& position, uint32_t count = 1) const;
  /// Adds the offset of a record that is out, if the log still knows it. It forgets it once the
  /// record is parked, so the caller has to keep it then.
  Position with_offset(Position position) const;

 private:
  LogState& log_;
};

}  // namespace tarry
