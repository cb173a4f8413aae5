#pragma once

#include <cstdint>
#include <vector>

#include "tarrymq/runtime/ids.h"
#include "tarrymq/runtime/slices.h"

namespace tarry {

class ConnectionImpl;
struct ChannelConsumer;

/// Ends what a connection has begun with rights that its user or token no longer has. It is a job
/// of the connection, on that one's shard.
class RightsSweep {
 public:
  static void start(ConnectionImpl& connection);
  bool operator()(Slice& slice);

 private:
  explicit RightsSweep(ConnectionImpl& connection);
  void cancel_unless_allowed(ChannelConsumer& consumer);

  ConnectionImpl& connection_;
  std::vector<uint16_t> channels_;  // These two are still to be visited.
  std::vector<ConsumerId> consumers_;
};

}  // namespace tarry
