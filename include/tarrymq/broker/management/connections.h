#pragma once

#include "tarrymq/broker/management.h"
#include "tarrymq/session/connection_list.h"

namespace tarry {

struct ConsumerView {
  std::string vhost, queue;
  ConsumerInfo consumer;
  uint64_t queue_timeout_ms = 0;  // for acknowledgements; 0 means none
};

class ConnectionOperations {
 public:
  virtual ~ConnectionOperations() = default;
  /// With their channels (ConnectionFigures::channels).
  virtual std::vector<std::shared_ptr<const ConnectionFigures>> list(const Scope& scope) = 0;
  virtual std::shared_ptr<const ConnectionFigures> find(ConnectionId id) = 0;  // or null
  virtual std::shared_ptr<const ConnectionFigures> find_named(std::string_view name) = 0;
  /// 320 to the client, `reason` as text. False: no such connection.
  virtual bool close(std::string_view name, std::string reason) = 0;
  virtual void consumers(const Scope& scope,
                         std::function<void(std::vector<ConsumerView>)> answer) = 0;
  virtual void channel_consumers(ConnectionId connection, uint16_t channel,
                                 std::function<void(std::vector<ConsumerView>)> answer) = 0;
  /// Calls `then`, on any thread, once the shards have handled what clients sent before this call
  /// and what close() asked of them.
  virtual void when_shards_caught_up(std::function<void()> then) = 0;
};

}  // namespace tarry
