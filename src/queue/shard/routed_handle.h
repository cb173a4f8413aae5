#pragma once

#include <memory>
#include <utility>

#include "queue/shard/queue_shard_impl.h"
#include "queue/shard/shard_actor.h"

namespace tarry {

/// A QueueHandle that passes commands to a ShardActor: by a plain call on the actor's own shard,
/// and in a RemoteBatch from anywhere else. Most commands go to the result of the actor's awake().
template <class ActorType>
class RoutedHandle : public QueueHandle {
 public:
  /// `actor` lives on `home` and writes the figures in `profile`.
  RoutedHandle(QueueId queue_id, QueueShard& home, std::shared_ptr<const QueueProfile> profile,
               std::shared_ptr<ActorType> actor)
      : QueueHandle(queue_id, home.shard(), std::move(profile)),
        home_(home),
        actor_(std::move(actor)) {}

  /// Only the queue's own shard may use the actor, once it has started.
  ActorType& actor() const { return static_cast<ActorType&>(*actor_); }

  void publish(const PublishRequest& request) override {
    if (Shard::current() == &shard()) [[likely]]
      return actor().publish(request);
    QueueShard* here = QueueShard::current();
    if (here) return here->impl().batches.publish(home_, actor_, request);
    send(here, [&](RemoteBatch& batch) { batch.publish(actor_, request); });
  }
  void settle(Outcome outcome, std::span<const SettleRun> runs) override {
    QueueShard* here = QueueShard::current();
    if (here == &home_) [[likely]]
      return actor().settle(outcome, runs);
    send(here, [&](RemoteBatch& batch) { batch.settle(actor_, outcome, runs); });
  }

 protected:
  /// Another shard adds to this turn's batch, and a thread without a shard sends one of its own.
  template <class Add>
  void send(QueueShard* here, Add add) {
    if (here) return add(here->impl().batches.to(home_));
    auto batch = std::make_unique<RemoteBatch>(home_, nullptr);
    add(*batch);
    send_batch(std::move(batch));
  }
  template <class Command>
  void run(Command command) {
    QueueShard* here = QueueShard::current();
    if (here == &home_) return command(actor().awake());
    send(here, [&](RemoteBatch& batch) {
      batch.call(actor_,
                 [to = &actor(), owned = std::move(command)]() mutable { owned(to->awake()); });
    });
  }
  template <auto Function, class... Arguments>
  void tell(Arguments... arguments) {
    run([... owned = std::move(arguments)](auto& queue) mutable {
      (queue.*Function)(std::move(owned)...);
    });
  }

 private:
  QueueShard& home_;
  const std::shared_ptr<ShardActor> actor_;
};

}  // namespace tarry
