#pragma once

#include <functional>
#include <vector>

#include "tarrymq/io/event_loop.h"
#include "tarrymq/io/socket_stream.h"

namespace tarry::transport {

/// Copies bytes between a client and its server in both directions. It reads from one side only
/// when the other has taken the previous read, and passes on the end of each direction separately.
class Relay {
 public:
  /// `done` runs when both directions have ended.
  Relay(EventLoop& loop, SocketStream client, SocketStream server, std::function<void()> done);

  /// Gives the client what has arrived from the server and fits into its socket, such as a last
  /// goodbye. Destroy the relay afterwards.
  void cut();
  /// Returns when it last delivered bytes, as monotonic_ms().
  int64_t active_ms() const { return active_ms_; }

 private:
  struct Side {
    Side(EventLoop& loop, SocketStream taken)
        : stream(std::move(taken)), watch(loop, stream.socket()) {}
    SocketStream stream;
    SocketWatch watch;
    std::vector<std::byte> unsent;  // what the other side has sent to this one
    size_t dropped_bytes = 0;
    bool deaf = false;              // Writing to it has failed.
    bool ended = false;             // It sends nothing more.
  };

  void pump(Side& from, Side& to);
  /// Returns the bytes that `to` did not take.
  ByteSpan deliver(Side& to, ByteSpan bytes);
  void end_when_idle();
  /// Ends the relay, which `done` may destroy.
  void reset_server();

  Side client_, server_;
  std::function<void()> done_;
  LoopTimer idle_;
  int64_t active_ms_ = monotonic_ms();
};

}  // namespace tarry::transport
