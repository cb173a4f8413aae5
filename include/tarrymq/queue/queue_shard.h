#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <vector>

#include "tarrymq/queue/connection_home.h"
#include "tarrymq/queue/dead_letter_sink.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/runtime/ids.h"

namespace tarry {

class Store;
class StoreShard;

/// The queue module's part of one shard. It creates the queues that live there, is the home of the
/// shard's connections, and batches what they send to other shards into one task per target and
/// turn. Except for create(), it must be used on its own shard.
class QueueShard final : public ConnectionHome {
 public:
  QueueShard(Shard& shard, Store& store);
  ~QueueShard() override;

  StoreShard& store();

  /// Returns the QueueShard of the calling thread, or null if the thread runs no shard.
  static QueueShard* current();

  /// Both must be called before the shard runs. `all` includes this shard.
  void set_shards(std::vector<QueueShard*> all);
  void set_dead_letter_sink(DeadLetterSink& sink);

  bool publishes_held_up() const override;
  bool publisher_must_wait(PublishShare& share, uint64_t bytes) override;
  void tell_of_room(ConnectionId id) override;
  void reach(Requester to, std::function<void(DeliverySink*)> visit) override;
  void hold_answers(ConnectionId id, Task then) override;
  void follow_commands(ConnectionHome& to, Task then) override;
  void claim_answers(ConnectionId id) override;
  void forget(ConnectionId id) override;

  /// The dead-letter router reports a letter of `bytes` that goes to `copies` queues. It passes the
  /// result to end_letter() when all of them have answered.
  uint64_t begin_letter(QueueId source, uint64_t bytes, uint64_t copies);
  void end_letter(uint64_t weight);
  /// Returns true if the letters in flight have reached this shard's limit.
  bool letters_held_up() const;

  /// Creates a queue of `identity.type` on this shard. Any thread may call it. The queue opens its
  /// files with the first message.
  std::shared_ptr<QueueHandle> create(QueueId id, QueueIdentity identity, QueueSettings settings);
  /// Brings back a stored queue, and returns when its logs are open and its waiting retries are
  /// indexed. Call it before the shard runs, or on it. For each unfinished move into the queue it
  /// adds the origin and this queue's id to `origins`. A stream gets its stored `places`, except
  /// for those of queues that are gone and of replays that have ended.
  std::shared_ptr<QueueHandle> recover(QueueId id, QueueIdentity identity, QueueSettings settings,
                                       std::vector<std::pair<Origin, QueueId>>& origins,
                                       std::vector<StreamPlace> places = {});

  /// Closes all queues of this shard without changing a file. After a refused start, it keeps the
  /// queues that did come back from expiring or moving anything.
  void close_queues();

  /// Writes out all that is still in memory, for a clean stop after the connections are closed.
  /// `done` runs on this shard when it is durable.
  void flush(std::function<void()> done);

  struct Impl;
  Impl& impl() { return *impl_; }  // Only the queue module uses it.

 private:
  std::unique_ptr<Impl> impl_;
};

}  // namespace tarry
