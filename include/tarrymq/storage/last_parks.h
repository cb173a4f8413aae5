#pragma once

#include <cstdint>
#include <memory>
#include <optional>

#include "tarrymq/storage/message_log.h"

namespace tarry {

/// Finds the waits that dying records were in. A purge does not visit the records that it keeps, so
/// only the ack log knows them. This remembers one stretch of a segment, and is therefore quick for
/// records in the order of the log. It belongs to the shard of the logs.
class LastParks {
 public:
  struct Park {
    uint64_t due_ms = 0, rejected_ms = 0;  // as in ParkEvent
    uint32_t counter = 0, delay_ms = 0;
  };

  /// Whether get() can answer for this dying record.
  bool knows(const MessageLog& log, const Position& position) const;
  /// Returns nothing if the record was never parked, or has been requeued since.
  std::optional<Park> get(const MessageLog& log, const Position& position) const;
  /// Reads the stretch of a record whose dying event is durable, and then wakes the log's owner.
  /// The caller repeats it until knows() is true.
  void read(MessageLog& log, const Position& position);
  void forget() { stretch_.reset(); }

 private:
  struct Stretch;
  class Reading;
  std::shared_ptr<Stretch> stretch_;
};

}  // namespace tarry
