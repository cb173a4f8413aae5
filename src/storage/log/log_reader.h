#pragma once

#include <memory>
#include <vector>

#include "storage/log/error_texts.h"
#include "storage/log/read_windows.h"

namespace tarry {

struct StreamCursor;

/// Hands out a log's records: the fresh ones in order at its cursor, and any other by its position.
/// It passes over damage, unless a follower can repair it. The functions that MessageLog has too
/// are described there.
class LogReader {
 public:
  explicit LogReader(LogContext& log) : log_(log), windows_(log, cursor_), errors_(log) {}

  // -- The cursor (log_reader.cc)

  Fetch peek(Fetched& out);
  void take();
  /// Returns how many of the segment's ordinals the cursor has passed.
  uint32_t delivered_in(const Segment& segment) const;
  bool has_passed(const Position& position) const;
  /// Moves the cursor behind the last record.
  void skip_all();
  /// The segment at this index is about to be removed.
  void leave_segment(size_t index);
  /// The chunk's memory is about to be freed.
  void leave_chunk(const Chunk& chunk) {
    if (cursor_.chunk == &chunk) cursor_.chunk = nullptr;
  }

  // -- Records out of their turn (log_lookup.cc)

  Fetch read(const Position& position, Fetched& out);
  void read_ahead(std::span<const Position> positions);
  bool is_fresh(const Position& position) const;
  bool take_fresh(const Position& position, uint32_t body_bytes);
  bool restore_fresh(const Position& position, uint32_t body_bytes);
  Fetch next_fresh_in(Segment& segment, const Position& from, Fetched& out);
  Fetch next_recovered(TtlSearch& search, Fetched& out);
  Fetch peek_urgent(Fetched& out);
  Fetch published_ms(const Position& position, uint64_t& out);
  Fetch first_fresh_ms(uint64_t& out);
  /// Recovery calls this, so that a start need not open each log again for its age.
  void note_first_fresh(const Position& position, uint64_t published_ms) {
    first_fresh_ = position;
    first_fresh_ms_ = published_ms;
  }

  // -- For an owner with an order of its own (log_selection.cc)

  RecordState state_in(const Segment& segment, uint32_t ordinal) const;
  Fetch next_live(Position& from, bool only_out, Fetched& out);
  bool cursor_is_at(const Position& position) const {
    return cursor_.segment && Position{cursor_.segment->number, cursor_.ordinal} == position;
  }
  void prefetch(const Position& position, uint32_t body_bytes) const {
    windows_.prefetch(position, body_bytes);
  }
  void advance_cursor(const OffsetOf& offset_of);

  // -- For streams (storage/stream/stream_log.cc)

  /// Finds the first record from the cursor's place on that has at least this ordinal and the
  /// cursor's time, and moves the place behind it.
  Fetch read_on(Segment& segment, StreamCursor& cursor, uint32_t ordinal, Fetched& out);

  // -- For looking (storage/failure_log.cc)

  /// Reads a record without its error text, and passes over damage without giving anything up.
  /// `behind` gets the offset of the next record.
  Fetch look_at(Segment& segment, const Position& position, Fetched& out, uint32_t& behind);
  ErrorTexts& texts() { return errors_; }

  // -- For job ids (storage/job_log.cc)

  Fetch next_remembered_in(Segment& segment, Position& from, Fetched& out);

  // -- What it has read

  void forget(Segment& segment) { windows_.forget(segment); }
  void sweep();
  void tick(bool idle);
  uint64_t memory_bytes() const { return windows_.memory_bytes(); }

 private:
  using Use = ReadWindows::Use;
  class Search;
  class Repair;

  void enter(Segment& segment) {
    cursor_ = {&segment, segment.first_ordinal, segment.first_offset, nullptr};
  }
  bool jump_to_fresh(const OffsetOf& offset_of);
  Fetch peek_slow(Fetched& out);
  Fetch peeked(Segment& segment, Fetched& found);
  void fill(const Segment& segment, uint32_t ordinal, uint32_t offset, const LocatedRecord& at,
            Fetched& out);
  uint32_t lose_fresh(Segment& segment, uint32_t first, uint32_t end);
  Fetch lost_count();
  static LookUps::Place first_in_memory(const Segment& segment, uint32_t ordinal);
  Fetch skip_damage();
  void pass_over_damage(Segment& segment, uint32_t next, uint32_t next_offset);
  void look_behind_damage(LogReading::Kind kind, Segment& segment, uint32_t ordinal,
                          uint32_t offset);
  bool awaits_repair(const Segment& segment, uint32_t offset);

  Fetch find_record(Segment& segment, const Position& position, uint32_t& offset,
                    LocatedRecord& at);
  Fetch resolve(Segment& segment, uint32_t ordinal, uint32_t& offset,
                LookUps::Place* reached = nullptr);
  Fetch remember(Segment& segment, Position& from, Fetched& out);
  Fetch pass_missing(Segment& segment, Position& from);
  Fetch pass_gap(Segment& segment, uint32_t& ordinal, uint32_t& offset);
  void hide_from_cursor(Segment& segment, uint32_t ordinal, uint32_t body_bytes);

  LogContext& log_;
  LogCursor cursor_;
  uint32_t peeked_bytes_ = 0, peeked_body_ = 0;
  struct Found {
    Position position;
    uint32_t end = 0;       // where the next record begins; 0 if none was found
    bool in_order = false;  // It followed the one before, so no look-up knows of it.
  } found_;                 // by the latest find_record()
  Position urgent_from_;    // No urgent record before it is fresh.
  Position first_fresh_;  // the record that was last found to be that
  uint64_t first_fresh_ms_ = 0;
  ReadWindows windows_;
  ErrorTexts errors_;
  LazyContainer<std::vector<Position>> doubted_;  // not found at the first look
  LazyContainer<std::vector<std::shared_ptr<Repair>>> repairs_;
};

}  // namespace tarry
