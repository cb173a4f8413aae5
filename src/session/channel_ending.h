#pragma once

#include <cstdint>
#include <memory>
#include <utility>
#include <vector>

#include "session/channel.h"
#include "tarrymq/runtime/slices.h"

namespace tarry {

/// A job that cancels the consumers of one channel or of all, drops their transactions, and gives
/// their unacknowledged deliveries back. The channels must live until it has finished.
class ChannelEnding {
 public:
  /// `farewell` may be null. Otherwise it waits until the queues have done all that.
  ChannelEnding(ConnectionImpl& connection, std::vector<Channel*> channels,
                std::shared_ptr<Farewell> farewell)
      : connection_(connection), channels_(std::move(channels)), farewell_(std::move(farewell)) {}

  /// This one leaves the channels open for the publishes that are still unread.
  static ChannelEnding of_departed_client(ConnectionImpl& connection,
                                          std::vector<Channel*> channels) {
    ChannelEnding ending(connection, std::move(channels), nullptr);
    ending.leaves_open_ = true;
    return ending;
  }

  /// Returns true when it has finished.
  bool operator()(Slice& slice);

 private:
  bool end_consumers(Channel& channel, Slice& slice);
  bool give_back(Channel& channel, Slice& slice);
  void cancel(ChannelConsumer& consumer);
  void note_queue(const std::shared_ptr<QueueHandle>& queue);

  ConnectionImpl& connection_;
  std::vector<Channel*> channels_;
  std::shared_ptr<Farewell> farewell_;
  bool leaves_open_ = false;
  size_t without_consumers_ = 0, without_deliveries_ = 0;  // of the channels, from the front
  /// Consumers of auto-delete queues. Such a queue must have its deliveries back before it ends,
  /// because it may have to dead-letter them.
  std::vector<ConsumerId> cancelled_last_;
  std::vector<std::shared_ptr<QueueHandle>> remote_;  // a queue of each other shard that got some
};

}  // namespace tarry
