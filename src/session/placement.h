#pragma once

#include <cstdint>

#include "tarrymq/queue/connection_home.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {

class ConnectionImpl;

/// Moves a connection to the shard of the queues that it mostly uses. README.md has the steps.
class Placement {
 public:
  explicit Placement(ConnectionImpl& connection) : connection_(connection) {}

  /// Counts messages to or from a queue on `shard`. This is the majority vote of Boyer and Moore.
  void note_use(const Shard& shard, int64_t messages) {
    messages_ += messages;
    lead_ += &shard == favourite_ ? messages : -messages;
    if (lead_ >= 0) return;
    favourite_ = &shard;
    lead_ = -lead_;
  }
  /// Call it at the end of a turn. It may begin a move.
  void review() {
    if (messages_ >= kMessagesPerReview) decide();
  }
  void move_to(ConnectionHome& to);

 private:
  static constexpr int64_t kMessagesPerReview = 32;

  void decide();
  void leave(ConnectionHome& to);
  void resume();

  ConnectionImpl& connection_;
  // These describe the time since the last review.
  const Shard* favourite_ = nullptr;
  int64_t messages_ = 0, lead_ = 0;
  SteadyTime reviewed_at_;
  uint64_t calls_ = 0, bytes_ = 0;  // the socket's totals at that review

  SteadyTime stays_until_;
  int64_t stay_ms_ = 0;  // after the last move
};

}  // namespace tarry
