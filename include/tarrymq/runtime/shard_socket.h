#pragma once

#include <cstdint>
#include <functional>
#include <utility>

#include "tarrymq/runtime/descriptor.h"

namespace tarry {

class Poller;
class Shard;

/// A socket that a shard can wait for. `on_ready` gets its epoll events in each turn in which it is
/// ready, and may change or destroy any ShardSocket. A read may still find nothing. While the
/// socket is watched, it belongs to that shard.
class ShardSocket {
 public:
  ShardSocket(Descriptor socket, std::function<void(uint32_t)> on_ready)
      : socket_(std::move(socket)), on_ready_(std::move(on_ready)) {}
  ~ShardSocket() { close(); }
  ShardSocket(const ShardSocket&) = delete;
  ShardSocket& operator=(const ShardSocket&) = delete;

  int get() const { return socket_.get(); }
  uint32_t watched() const { return watched_; }
  /// Replaces the epoll events to wait for, which may be none. Returns false if the kernel has no
  /// room.
  [[nodiscard]] bool watch(Shard& shard, uint32_t events);
  void unwatch();
  /// From these the shard learns when it may gather input (runtime/trickle.h).
  void note_read(size_t bytes);
  void note_sent();
  Descriptor release() {
    unwatch();
    return std::move(socket_);
  }
  void close() { release(); }

 private:
  friend class Poller;
  Descriptor socket_;
  const std::function<void(uint32_t)> on_ready_;
  Poller* poller_ = nullptr;  // while it is watched
  uint32_t watched_ = 0;
};

}  // namespace tarry
