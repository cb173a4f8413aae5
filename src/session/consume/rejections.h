#pragma once

#include <array>
#include <cstdint>
#include <vector>

#include "session/connection_timers.h"
#include "session/consume/unacked.h"
#include "session/publish/route_cache.h"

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
  void note_publish(const PublishRequest& request, const RouteTargets& targets);
  /// Settles deliveries that were rejected without requeue, on a queue that retries those.
  void retry(const UnackedRun& run);
  /// Carries out the rejections that wait for what the channel does next.
  void release();
  /// Does so for one consumer, whose queue has carried out its cancel.
  void release(ConsumerId consumer);
  /// Says whether a rejection without requeue stays one despite `retry_rejected`: it discards a
  /// dead letter that was fetched by hand, or enters the program's own retry loop.
  bool is_final(const UnackedRun& run) const;

 private:
  struct Published {
    uint64_t after_tag = 0, hash = 0;
    std::vector<QueueId> targets;
  };
  using Latest = std::array<Published, 8>;  // the latest first

  bool may_postpone(uint64_t tag, bool requeue) const;
  void carry_out(uint64_t tag);
  bool may_come_back(const Published& one, const UnackedRun& run) const;

  ConnectionImpl& connection_;
  Channel& channel_;
  std::vector<uint64_t> postponed_;  // tags in ascending order
  bool requeue_ = false;             // of all of them
  ConnectionTimer timer_;
  Latest published_{};
  Latest marked_{};  // as retries, and not yet claimed by a rejection
};

}  // namespace tarry
