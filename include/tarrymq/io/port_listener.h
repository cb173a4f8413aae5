#pragma once

#include <functional>
#include <string>

#include "tarrymq/io/event_loop.h"
#include "tarrymq/io/listening.h"
#include "tarrymq/io/socket_address.h"
#include "tarrymq/runtime/throttled_log.h"

namespace tarry {

/// Accepts connections on a listening socket. `on_socket` must not destroy it.
class PortListener {
 public:
  PortListener(EventLoop& loop, Descriptor socket, std::function<void(Descriptor)> on_socket);
  /// Accepts all connections that wait in the kernel, which closing the port would reset.
  void accept_backlog();

 private:
  /// Returns 0 if more may be waiting, and otherwise the error that stopped it.
  int accept_up_to(int count);
  void accept_and_wait();

  Descriptor socket_;
  SocketWatch watch_;
  LoopTimer pause_;
  std::function<void(Descriptor)> on_socket_;
  ThrottledLog log_;
};

}  // namespace tarry
