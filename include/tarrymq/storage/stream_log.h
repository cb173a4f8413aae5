#pragma once

#include <cstdint>
#include <deque>
#include <memory>
#include <optional>

#include "tarrymq/storage/message_log.h"

namespace tarry {

class StreamSeek;
struct Segment;

/// Where a reader of a StreamLog stands. To move it, replace it with a new one.
struct StreamCursor {
  uint64_t offset = 0;   // No record before this offset is wanted,
  uint64_t from_ms = 0;  // and none that is older than this.
  /// The owner expects to read this many records soon, which decides how much is read at once.
  uint32_t expected = 1;

  // These belong to the log.
  Position place{};  // A record starts there, and no wanted one lies before it.
  std::shared_ptr<StreamSeek> seek{};
};

struct StreamRecord : Fetched {
  uint64_t offset = 0;
};

/// A durable MessageLog whose records nobody takes. Each has an offset, any number of cursors read
/// them, and they leave only in whole segments, oldest first.
///
/// The owner writes each record's offset into its header. A record therefore keeps its offset
/// whatever happens to the others, and the files have the format of any other log.
class StreamLog {
 public:
  /// What the log keeps in memory about a segment.
  struct Stretch {
    uint32_t segment = 0, count = 0;
    uint64_t first_offset = 0;
    uint64_t before = 0;  // records in earlier stretches, including those dropped in this run
    uint64_t first_ms = 0, last_ms = 0;
    uint64_t bytes = 0, body_bytes = 0;  // Both include the bodies that have files of their own.
    uint64_t end() const { return first_offset + count; }
  };
  using OffsetOf = std::optional<uint64_t> (*)(ByteSpan header);

  /// Until this has succeeded, the log is empty and takes nothing. It reads one record of each
  /// segment.
  Result<void> open(StoreShard& shard, MessageLog::Options options, OffsetOf offset_of);
  /// Returns null while the log is not open. Use it for moves, figures and wakers.
  MessageLog* files() const { return log_.get(); }
  /// Leaves an empty log that is not open.
  std::unique_ptr<MessageLog> release();
  /// Returns true if open() may have missed records that were durable, also at the end.
  bool may_have_lost_records() const { return may_have_lost_; }

  const std::deque<Stretch>& stretches() const { return stretches_; }
  uint64_t first_offset() const {
    return stretches_.empty() ? next_offset_ : stretches_.front().first_offset;
  }
  uint64_t next_offset() const { return next_offset_; }
  uint64_t bytes() const { return bytes_; }
  uint64_t body_bytes() const { return body_bytes_; }
  /// Returns how many records have this offset or a later one.
  uint64_t count_from(uint64_t offset) const;
  /// Returns the offset of the first of the last `count` records.
  uint64_t offset_of_last(uint64_t count) const;
  /// Returns the first offset of the first stretch that has a record of this time or a later one.
  uint64_t offset_near(uint64_t time_ms) const;

  /// Leaves out the offsets below this one. Call it before the first append().
  void skip_to(uint64_t offset) { next_offset_ = std::max(next_offset_, offset); }
  /// The record gets next_offset(). If it begins a segment, that is expected to reach
  /// `segment_bytes`.
  Result<Position> append(const RecordParts& parts, uint32_t segment_bytes);
  /// Makes the next record begin a segment.
  void close_segment();
  /// Drops the oldest stretches. The newest one must stay.
  void drop(size_t count);

  /// Gives the next record below the offset `end`, and moves the cursor behind it. It passes over
  /// records that are dropped or damaged. After Fetch::pending, the waker of files() is called.
  Fetch next(StreamCursor& cursor, uint64_t end, StreamRecord& out);

 private:
  void add_found(const FoundSegment& found, OffsetOf offset_of);
  void number_stretches();
  const Stretch* stretch_from(uint64_t offset) const;
  Fetch find_place(StreamCursor& cursor, Segment& segment, uint32_t ordinal);

  std::unique_ptr<MessageLog> log_;
  std::deque<Stretch> stretches_;
  uint64_t next_offset_ = 0, bytes_ = 0, body_bytes_ = 0;
  bool may_have_lost_ = false;
};

}  // namespace tarry
