#pragma once

#include <cstdint>

#include "tarrymq/storage/message_log.h"

namespace tarry {

/// The side of a MessageLog that a queue with job ids needs. Nothing here blocks.
class JobLog {
 public:
  explicit JobLog(MessageLog& log) : log_(*log.state_) {}

  /// A durable log keeps each persistent record for this long after its `published_ms`, also if it
  /// is gone, so that a start finds its id (job-spec 14). Body files still go at once. The disk
  /// alarm ends the oldest windows early.
  void set_window(uint32_t window_ms) const;
  /// Works like MessageLog::next_live(), but also finds the ended records that the window keeps,
  /// and perhaps older ones. Their bodies must not be used. It leaves out a record that was stored
  /// only as the dead letter of a refused publish, and a transient one that a start has dropped.
  Fetch next_remembered(Position& from, Fetched& out) const;
  /// Stores that a record is gone, although it stays out, with its body, until it is settled.
  void store_end(const Position& position) const;

 private:
  LogState& log_;
};

}  // namespace tarry
