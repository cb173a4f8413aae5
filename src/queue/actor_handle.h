#pragma once

#include <memory>
#include <utility>

#include "queue/queue_actor.h"
#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/queue/queue_handle.h"

namespace tarry {

/// The QueueHandle of classic, quorum and holding queues. It passes each command to a QueueActor:
/// by a plain call on the actor's own shard, and in a RemoteBatch from anywhere else.
class ActorHandle final : public QueueHandle {
 public:
  /// `actor` lives on `home` and writes the figures in `profile`.
  ActorHandle(QueueId queue_id, QueueShard& home, std::shared_ptr<const QueueProfile> profile,
              std::shared_ptr<QueueActor> actor)
      : QueueHandle(queue_id, home.shard(), std::move(profile)),
        home_(home),
        actor_(std::move(actor)) {}

  /// Only the queue's own shard may use the actor, once it has started.
  const std::shared_ptr<QueueActor>& actor() const { return actor_; }

  void publish(const PublishRequest& request) override {
    if (Shard::current() == &shard()) [[likely]]
      return actor_->publish(request);
    QueueShard* here = QueueShard::current();
    if (here) return here->impl().batches.publish(home_, actor_, request);
    send(here, [&](RemoteBatch& batch) { batch.publish(actor_, request); });
  }
  void settle(Outcome outcome, std::span<const SettleRun> runs) override {
    QueueShard* here = QueueShard::current();
    if (here == &home_) [[likely]]
      return actor_->settle(outcome, runs);
    send(here, [&](RemoteBatch& batch) { batch.settle(actor_, outcome, runs); });
  }
  void settle_by_word(OwnWord word) override { tell<&AwakeQueue::settle_by_word>(std::move(word)); }
  void consume(ConsumeRequest request, uint64_t token) override {
    tell<&AwakeQueue::consume>(std::move(request), token);
  }
  void cancel(ConsumerId consumer, Requester from, uint64_t token, bool last_deliveries) override {
    tell<&AwakeQueue::cancel>(consumer, from, token, last_deliveries);
  }
  void set_paused(ConsumerId consumer, bool paused) override {
    tell<&AwakeQueue::set_paused>(consumer, paused);
  }
  void set_channel_limited(ConsumerId consumer, bool limited) override {
    tell<&AwakeQueue::set_channel_limited>(consumer, limited);
  }
  void grant(ConsumerId consumer, uint32_t credits) override {
    tell<&AwakeQueue::grant>(consumer, credits);
  }
  void get(bool no_ack, Requester from, uint64_t token) override {
    tell<&AwakeQueue::get>(no_ack, from, token, false);
  }
  void peek(Requester from, uint64_t token) override {
    tell<&AwakeQueue::get>(false, from, token, true);
  }
  void stat(bool is_use, Requester from, uint64_t token) override {
    tell<&AwakeQueue::stat>(is_use, from, token);
  }
  void purge(Requester from, uint64_t token) override { tell<&AwakeQueue::purge>(from, token); }
  void sync(Requester from, uint64_t token) override { tell<&AwakeQueue::sync>(from, token); }
  void remove(bool if_unused, bool if_empty, Requester from, uint64_t token) override {
    tell<&AwakeQueue::remove>(if_unused, if_empty, from, token);
  }
  void close_move(const Origin& origin) override { tell<&AwakeQueue::close_move>(origin); }
  void apply(QueueSettings settings) override { tell<&AwakeQueue::apply>(std::move(settings)); }
  void consumers(std::function<void(std::vector<ConsumerInfo>)> done) override {
    run([done = std::move(done)](AwakeQueue& queue) { done(queue.consumer_infos()); });
  }
  void look(std::function<void(QueueLook)> done) override {
    run([done = std::move(done)](AwakeQueue& queue) { done(queue.look()); });
  }
  void await_room(Consumers::RoomWaiter done) override {
    tell<&AwakeQueue::await_room>(std::move(done));
  }
  void list_waiting(WaitingQuery query, std::function<void(WaitingPage)> done) override {
    tell<&AwakeQueue::list_waiting>(query, std::move(done));
  }
  void act_on_waiting(WaitingOrder order, std::function<void(WaitingOutcome)> done) override {
    tell<&AwakeQueue::act_on_waiting>(std::move(order), std::move(done));
  }
  void park_given(std::vector<GivenMessage> messages,
                  std::function<void(WaitingOutcome)> done) override {
    tell<&AwakeQueue::park_given>(std::move(messages), std::move(done));
  }
  void count_causes(std::function<void(CauseCensus)> done) override {
    tell<&AwakeQueue::count_causes>(std::move(done));
  }
  void search(SearchQuery query, std::function<void(SearchResult)> done) override {
    tell<&AwakeQueue::search>(std::move(query), std::move(done));
  }
  void list_groups(GroupQuery query, std::function<void(GroupAnswer)> done) override {
    tell<&AwakeQueue::list_groups>(std::move(query), std::move(done));
  }
  void purge_group(std::string key, std::function<void(GroupAnswer)> done) override {
    tell<&AwakeQueue::purge_group>(std::move(key), std::move(done));
  }
  void close_breakers() override { tell<&AwakeQueue::close_breakers>(); }
  void redrive(RedriveOrder order, std::shared_ptr<RedriveProgress> progress,
               RedriveEvents events) override {
    tell<&AwakeQueue::redrive>(std::move(order), std::move(progress), std::move(events));
  }
  void go_redrive(uint64_t redrive) override { tell<&AwakeQueue::go_redrive>(redrive); }
  void cancel_redrive(uint64_t redrive) override { tell<&AwakeQueue::cancel_redrive>(redrive); }
  void dead_letter_done(uint64_t token, DeadLetterResult result) override {
    actor_->awake().dead_letter_done(token, result);
  }
  bool finish_move(const Origin& origin, std::vector<QueueId> holders) override {
    return actor_->awake().finish_move(origin, std::move(holders));
  }

 private:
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
    if (here == &home_) return command(actor_->awake());
    send(here, [&](RemoteBatch& batch) {
      batch.call(actor_,
                 [to = actor_.get(), owned = std::move(command)]() mutable { owned(to->awake()); });
    });
  }
  template <auto Function, class... Arguments>
  void tell(Arguments... arguments) {
    run([... owned = std::move(arguments)](AwakeQueue& queue) mutable {
      (queue.*Function)(std::move(owned)...);
    });
  }

  QueueShard& home_;
  const std::shared_ptr<QueueActor> actor_;
};

}  // namespace tarry
