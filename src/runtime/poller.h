#pragma once

#include <sys/epoll.h>

#include <array>
#include <cstdint>
#include <optional>

#include "runtime/trickle.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/descriptor.h"
#include "tarrymq/runtime/shard_socket.h"

namespace tarry {

class Shard;

/// The epoll set in which a shard waits for its sockets, its timers and its mail. Only wake() and
/// collect() may be called without owning the shard.
class Poller {
 public:
  static constexpr int kEventsMax = 64;

  /// Throws std::system_error if no descriptor is left.
  explicit Poller(const Clock& clock);

  /// Replaces the time at which a wait ends. Setting the same time again makes no system call.
  void wake_at(std::optional<SteadyTime> due);
  /// Ends the present wait, or the next one. Any thread may call it after prepare().
  void wake();

  /// Returns false if no socket has anything to report.
  bool has_events() const;
  /// Begins a round of collect() and dispatch(). Returns false if there is nothing to ask for.
  bool prepare(bool wait);
  /// Asks the kernel for up to `most` events, which it reports in rotation.
  int collect(int most, bool wait);
  /// Calls the sockets of the collected events, and counts them as handlers of the shard's turn.
  void dispatch(Shard& shard, int count);

  /// If one socket has a Trickle, the next wait ignores it, and ends after a short while to read
  /// it.
  void gather_trickle(SteadyTime now);
  /// Somebody may be waiting for what the shard sends to a client or to another shard.
  void note_output() { trickle_.interrupt(); }

 private:
  friend class ShardSocket;

  void open();
  void arm(int64_t in_ns);  // 0 disarms
  bool control(int operation, ShardSocket& socket, uint32_t events);
  bool change(ShardSocket& socket, uint32_t events);

  const Clock& clock_;
  Descriptor epoll_, bell_, timer_;
  std::optional<SteadyTime> due_;
  size_t sockets_ = 0;
  Trickle trickle_;
  ShardSocket* last_read_ = nullptr;
  std::optional<SteadyTime> ignored_until_;  // of last_read_
  std::array<epoll_event, kEventsMax> events_{};
  int next_ = 0, count_ = 0;  // of the events that dispatch() has left
  bool socket_left_ = false;  // since prepare()
};

}  // namespace tarry
