#pragma once

#include <array>
#include <cstdint>
#include <vector>

#include "session/connection_timers.h"
#include "session/consume/unacked.h"

namespace tarry {

class Channel;

/// Tells from what a channel does around a rejection whether its message has failed (flow-spec 45
/// to 47). A channel has one from its first delivery that needs it, and uses it on its shard.
class Rejections {
 public:
  Rejections(ConnectionImpl& connection, Channel& channel);
  static bool needed_for(const QueueFigures& queue, const ConnectionImpl& connection);

  /// Sees each method before the channel does. Returns true if it has postponed a rejection.
  bool take_method(uint32_t method, ByteSpan payload);
  void note_publish(const PublishRequest& request);
  /// Settles deliveries that were rejected without requeue, on a queue that retries those.
  void retry(const UnackedRun& run);
  /// Carries out the rejections that wait for what the channel does next.
  void release();

 private:
  struct Published {
    uint64_t after_tag = 0, hash = 0;
  };

  bool may_postpone(uint64_t tag, bool requeue) const;

  ConnectionImpl& connection_;
  Channel& channel_;
  std::vector<uint64_t> postponed_;  // tags in ascending order
  bool requeue_ = false;             // of all of them
  ConnectionTimer timer_;
  std::array<Published, 8> published_{};  // the latest first
  uint64_t marked_after_tag_ = 0;         // of a copy that no rejection has claimed yet
};

}  // namespace tarry
