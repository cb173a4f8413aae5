#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <vector>

#include "tarrymq/queue/dead_letter_sink.h"
#include "tarrymq/queue/delivery_sink.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/runtime/ids.h"

namespace tarry {

class Shard;
class Store;
class StoreShard;

/// Counts what one connection has published while its shard had no room.
struct PublishShare {
  /// A connection may publish less than this without waiting for room.
  static constexpr uint64_t kLightBytes = uint64_t{16} << 10;
  /// A shard has no room for the rest of a turn in which it took this much.
  static constexpr uint64_t kTurnBytes = uint64_t{1} << 20;

  uint64_t opening = 0, bytes = 0;
};

/// The queue module's side of one shard: its actors' home, the sinks of its connections, and what
/// batches publishes, settlements and deliveries to other shards (one Task a target and turn). Own
/// shard only, but for create().
class QueueShard {
 public:
  QueueShard(Shard& shard, Store& store);
  ~QueueShard();
  QueueShard(const QueueShard&) = delete;
  QueueShard& operator=(const QueueShard&) = delete;

  Shard& shard();
  StoreShard& store();

  /// The queue-shard of the calling thread's shard, or null.
  static QueueShard* current();

  void set_dead_letter_sink(DeadLetterSink& sink);  // before the shard runs
  void add_sink(ConnectionId id, DeliverySink& sink);
  void remove_sink(ConnectionId id);
  DeliverySink* find_sink(ConnectionId id);

  /// Returns true if this shard has no room for more publishes (docs/flow-control.md).
  bool publishes_held_up() const;
  /// Counts `bytes` that a connection has published. Returns true if it must now wait for room.
  bool publisher_must_wait(PublishShare& share, uint64_t bytes);
  /// Calls DeliverySink::on_room once when there is room, and never from within this call.
  void tell_of_room(ConnectionId id);

  /// The dead-letter router reports a letter of `bytes` that goes to `copies` queues. It passes the
  /// result to end_letter() when all of them have answered.
  uint64_t begin_letter(QueueId source, uint64_t bytes, uint64_t copies);
  void end_letter(uint64_t weight);
  /// Returns true if the letters in flight have reached this shard's limit.
  bool letters_held_up() const;

  /// A new queue that lives on this shard. Any thread. Files are opened with the first message.
  std::shared_ptr<QueueHandle> create(QueueId id, QueueIdentity identity, QueueSettings settings);
  /// A queue that was there before the start: opens its logs, adds what was parked to the due
  /// index, and returns once it could serve. Before the shard runs, or on it. Half-done moves into
  /// it are reported to `origins` as (origin, this queue's id).
  std::shared_ptr<QueueHandle> recover(QueueId id, QueueIdentity identity, QueueSettings settings,
                                       std::vector<std::pair<Origin, QueueId>>& origins);
  /// At start, after all queues are back: `origin` was found in `holders`. If the source record
  /// still lives in `source`, its move is finished (routed again, holders skipped, then dropped).
  /// Runs on this shard. False: there is nothing to finish (any more); the holders can forget it
  /// (QueueHandle::close_move).
  bool finish_move(QueueHandle& source, const Origin& origin, std::vector<QueueId> holders);

  /// Closes all queues of this shard without changing a file. After a refused start, it keeps the
  /// queues that did come back from expiring or moving anything.
  void close_queues();

  void dead_letter_done(QueueHandle& source, uint64_t token, DeadLetterResult result);

  /// For a clean stop: after the connections are closed, hands over all that is in memory; `done`
  /// runs on this shard when it is durable.
  void flush(std::function<void()> done);

  struct Impl;
  Impl& impl() { return *impl_; }  // for the queue module

 private:
  std::shared_ptr<QueueHandle> make(QueueId id, QueueIdentity identity, QueueSettings settings);
  std::unique_ptr<Impl> impl_;
};

}  // namespace tarry
