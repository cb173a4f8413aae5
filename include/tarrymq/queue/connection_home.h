#pragma once

#include <cstdint>
#include <functional>
#include <unordered_map>

#include "tarrymq/queue/delivery_sink.h"
#include "tarrymq/queue/queue_requests.h"
#include "tarrymq/runtime/ids.h"
#include "tarrymq/runtime/task.h"

namespace tarry {

class Shard;

/// Counts what one connection has published while its shard had no room.
struct PublishShare {
  /// A connection may publish less than this without waiting for room.
  static constexpr uint64_t kLightBytes = uint64_t{16} << 10;
  /// A shard has no room for the rest of a turn in which it took this much.
  static constexpr uint64_t kTurnBytes = uint64_t{1} << 20;

  uint64_t opening = 0, bytes = 0;
};

/// What a connection needs from the shard that it runs on: an address for the answers of queues,
/// and flow control for its publishes. QueueShard implements it. Any thread may call shard(); the
/// other functions must be called on that shard.
class ConnectionHome {
 public:
  virtual ~ConnectionHome() = default;
  ConnectionHome(const ConnectionHome&) = delete;
  ConnectionHome& operator=(const ConnectionHome&) = delete;

  Shard& shard() { return shard_; }

  void add_sink(ConnectionId id, DeliverySink& sink) { sinks_[id] = &sink; }
  void remove_sink(ConnectionId id) { sinks_.erase(id); }
  /// Returns null if the connection has closed, or is on another shard.
  DeliverySink* find_sink(ConnectionId id) {
    const auto found = sinks_.find(id);
    return found == sinks_.end() ? nullptr : found->second;
  }

  /// Returns true if this shard has no room for more publishes (docs/internals/scheduling.md).
  virtual bool publishes_held_up() const = 0;
  /// Counts `bytes` that a connection has published. Returns true if it must now wait for room.
  virtual bool publisher_must_wait(PublishShare& share, uint64_t bytes) = 0;
  /// Calls DeliverySink::on_room once when there is room, and never from within this call.
  virtual void tell_of_room(ConnectionId id) = 0;

  /// Calls `visit` on the shard that the connection is on now, with null if it has closed. The
  /// calls from one shard keep their order, also while the connection moves.
  virtual void reach(Requester to, std::function<void(DeliverySink*)> visit) = 0;

  // -- The steps of a connection's move to another shard (src/session/README.md)

  /// Makes every shard hold its answers back. `then` runs here when no more are on their way.
  virtual void hold_answers(ConnectionId id, Task then) = 0;
  /// Runs `then` on `to`, when the queues have run all commands that this shard has given.
  virtual void follow_commands(ConnectionHome& to, Task then) = 0;
  /// Brings the held answers and all later ones to this shard.
  virtual void claim_answers(ConnectionId id) = 0;
  /// Undoes all that for a connection that has closed.
  virtual void forget(ConnectionId id) = 0;

 protected:
  explicit ConnectionHome(Shard& shard) : shard_(shard) {}

 private:
  Shard& shard_;
  std::unordered_map<ConnectionId, DeliverySink*> sinks_;
};

}  // namespace tarry
