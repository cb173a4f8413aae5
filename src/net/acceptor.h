#pragma once

#include <boost/asio/ip/tcp.hpp>
#include <functional>
#include <memory>

#include "tarrymq/runtime/shard.h"

namespace tarry {

/// One listening socket. Each accepted socket goes to `on_socket`, which owns the descriptor from
/// then on. When the process is out of descriptors it waits and tries again, longer each time.
/// Belongs to one shard, but may be made elsewhere before start() is posted.
class Acceptor : public std::enable_shared_from_this<Acceptor> {
 public:
  /// When `full` is true and a client waits, `make_room` is called. If it returns true, a place is
  /// being freed, and the client stays in the kernel's backlog until then.
  struct Places {
    std::function<bool()> full, make_room;
  };
  Acceptor(Shard& shard, boost::asio::ip::tcp::acceptor acceptor, Places places,
           std::function<void(int)> on_socket);
  void start();
  void stop();

 private:
  void wait();
  void accept_some();
  bool client_waits();
  void back_off(int error);

  Shard& shard_;
  boost::asio::ip::tcp::acceptor acceptor_;
  Places places_;
  std::function<void(int)> on_socket_;
  Timer retry_;
  int64_t back_off_ms_ = 0;
  bool stopped_ = false;
};

}  // namespace tarry
