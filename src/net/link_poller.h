#pragma once

#include <boost/asio/posix/stream_descriptor.hpp>
#include <cstdint>
#include <memory>

#include "tarrymq/runtime/shard.h"

namespace tarry {

class TcpLink;

/// Tells the links of one shard when their sockets are ready, once per turn and for as long as they
/// are. Asio waits for the whole set, because a wait for each socket costs a system call per read.
class LinkPoller final : public TurnHook {
 public:
  explicit LinkPoller(Shard& shard);

  /// Replaces the epoll events that `link` waits for. Returns false if the kernel has no room.
  bool change(TcpLink& link, int socket, uint32_t before, uint32_t wanted);
  void on_turn_end() override;

 private:
  void poll();

  Shard& shard_;
  boost::asio::posix::stream_descriptor epoll_;
  const std::shared_ptr<LinkPoller*> self_ = std::make_shared<LinkPoller*>(this);
  bool waiting_ = false;
};

}  // namespace tarry
