#pragma once

#include <cstdint>
#include <string>
#include <utility>
#include <vector>

#include "queue/core/answers.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/runtime/time_of_day.h"
#include "tarrymq/storage/stream_log.h"

namespace tarry {

/// Deliveries, plans and origins have room for a position, which carries an offset instead.
inline Position position_for(uint64_t offset) {
  return {static_cast<uint32_t>(offset >> 32), static_cast<uint32_t>(offset), 0};
}
inline uint64_t offset_in(const Position& position) {
  return uint64_t{position.segment} << 32 | position.ordinal;
}

/// Owns the messages of a stream. It appends publishes, decides when a segment ends and how much
/// the retention drops, and shows readers only what is durable.
class StreamContents {
 public:
  StreamContents(QueueContext& queue, Answers& answers) : queue_(queue), answers_(answers) {}

  StreamLog& log() { return log_; }
  /// Returns false if the log cannot be opened.
  bool open();
  /// Gives up the log, which no longer calls the stream.
  std::unique_ptr<MessageLog> release();
  void publish(const PublishRequest& request);

  // -- Reading

  /// A crash could give the offset of a message that is not durable to another one.
  uint64_t readable_end() const { return readable_end_; }
  /// Returns the offset behind the newest durable message, or 0. Unlike readable_end(), it does not
  /// pass offsets that were left out.
  uint64_t durable_records_end() const;
  /// Makes sure that a turn follows when more is readable.
  void await_more() {
    if (readable_end_ < log_.next_offset()) queue_.schedule_after_barrier();
  }
  Fetch next(StreamCursor& cursor, StreamRecord& out, uint64_t end = UINT64_MAX) {
    return log_.next(cursor, std::min(end, readable_end_), out);
  }
  /// The offset of a cursor for a time is only a lower bound until it has found a message.
  StreamCursor cursor_at(const StreamPoint& point);
  /// Returns the broker time of a point that is a time or an age.
  std::optional<uint64_t> time_of(const StreamPoint& point);
  std::optional<PeerError> read_error() const;
  /// Returns true once after a read from the disk has ended.
  bool take_woken() { return std::exchange(woken_, false); }

  // -- The turn

  void begin_turn();
  void end_turn();
  /// Returns how many stretches are beyond the limits, and sets the timer for the next one.
  size_t count_expired();
  /// Returns how many whole stretches before this offset may be dropped.
  size_t count_before(uint64_t offset);

 private:
  uint32_t segment_bytes() const;
  bool segment_is_full(uint64_t more_bytes);

  QueueContext& queue_;
  Answers& answers_;
  StreamLog log_;
  std::vector<std::pair<Ticket, uint64_t>> syncing_;  // The offsets below wait for the ticket.
  uint64_t readable_end_ = 0;
  uint64_t next_early_close_ms_ = 0;
  std::string header_;  // scratch space for publish()
  MemoryClaim segments_claim_{process_memory.definitions};
  TimeOfDayMeter day_;
  LazyTimer age_timer_;
  bool woken_ = false;
};

}  // namespace tarry
