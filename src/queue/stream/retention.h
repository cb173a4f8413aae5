#pragma once

#include <cstdint>

#include "queue/stream/readers.h"

namespace tarry {

/// Drops a stream's oldest segments, and watches how far its readers are from that. It does not
/// wait for any of them, but counts and logs what they miss.
class Retention {
 public:
  Retention(QueueContext& queue, StreamContents& contents, StreamPlaces& places, Readers& readers)
      : queue_(queue), contents_(contents), places_(places), readers_(readers) {}

  /// Returns the number of messages in these stretches.
  uint64_t drop(size_t stretches);
  /// Applies the limits, and publishes the lag.
  void end_turn();
  void close() { lag_timer_.cancel(); }

 private:
  QueueContext& queue_;
  StreamContents& contents_;
  StreamPlaces& places_;
  Readers& readers_;
  uint64_t next_lag_ms_ = 0, next_warning_ms_ = 0;
  LazyTimer lag_timer_;
};

}  // namespace tarry
