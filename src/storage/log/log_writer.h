#pragma once

#include "storage/log/compactor.h"
#include "tarrymq/storage/backlog_log.h"

namespace tarry {

/// Keeps a log's tail in memory. It appends records to chunks, hands them and the segments' events
/// to the barrier, and frees the chunks and segments that are no longer needed.
class LogWriter {
 public:
  LogWriter(LogContext& log, LogReader& reader, Compactor& compactor)
      : log_(log),
        reader_(reader),
        compactor_(compactor),
        segment_bytes_(log.store().options.segment_bytes_min) {}
  ~LogWriter();

  /// Recovery gives these the least number of the next segment, and the least time of its records.
  void number_from(uint64_t number) { next_number_ = std::max(next_number_, number); }
  void publish_from(uint64_t time_ms) {
    last_published_ms_ = std::max(last_published_ms_, time_ms);
  }

  Result<Position> append(const RecordParts& parts);
  /// Makes the next record begin a segment.
  void seal_last();
  /// See BacklogLog for these three.
  uint32_t next_number() const {
    return static_cast<uint32_t>(std::min<uint64_t>(next_number_, UINT32_MAX));
  }
  void continue_from(uint32_t number);
  KeepProgress keep_transient();
  /// Seals the last segment if new records would make the window keep settled ones for much too
  /// long.
  void seal_by_age();
  /// Adds what is not handed over yet. Returns true if it owes durability.
  bool hand_over(Submission& submission);
  void sweep();
  void defer_removals();
  /// Lets the next sweep remove some of the deferred segments. Returns true if others remain.
  bool release_removals();
  /// Closes what an idle log does not need. Returns true if it has to wait for the disk.
  bool rest();
  /// Removes all segments, with the files that were made.
  void destroy();

 private:
  uint32_t next_segment_bytes() const;
  Segment& open_segment(uint32_t record_bytes, bool body_file);
  Chunk& chunk_for(Segment& segment, uint32_t bytes);
  bool hand_over_segment(Segment& segment, Submission& submission);
  void hand_over_records(Segment& segment, Submission& submission);
  void put_mark(Segment& segment);
  bool note_dead(Segment& segment, Chunk& chunk);
  bool stays_on_disk(const Segment& segment) const;
  bool is_all_written(Segment& segment);
  bool sweep_segment(Segment& segment, uint64_t& kept);
  uint64_t keep_newest_chunks();
  void free_chunk(Segment& segment, size_t index);
  void release_all_chunks();

  LogContext& log_;
  LogReader& reader_;
  Compactor& compactor_;
  uint64_t unhanded_bytes_ = 0;
  uint64_t last_published_ms_ = 0;
  uint64_t next_number_ = 1;  // It has 64 bits so that append() can see the numbers run out.
  SteadyTime segment_opened_;
  uint32_t segment_bytes_;
  uint32_t chunk_bytes_ = ChunkPool::kSmallest;
  uint32_t chunks_from_ = 0;  // In a stream, no segment with a lower number has chunks.
};

}  // namespace tarry
