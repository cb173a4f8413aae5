#pragma once

#include <memory>

#include "tarrymq/queue/queue_handle.h"

namespace tarry {

class QueueActor;
class QueueShard;

/// The QueueHandle of classic, quorum and holding queues. It passes each command to a QueueActor:
/// by a plain call on the actor's own shard, and in a RemoteBatch from anywhere else.
class ActorHandle final : public QueueHandle {
 public:
  /// `actor` lives on `home` and writes the figures in `profile`.
  ActorHandle(QueueId queue_id, QueueShard& home, std::shared_ptr<const QueueProfile> profile,
              std::shared_ptr<QueueActor> actor);

  /// Only the queue's own shard may use the actor, once it has started.
  const std::shared_ptr<QueueActor>& actor() const { return actor_; }

  void publish(const PublishRequest& request) override;
  void settle(Outcome outcome, std::span<const SettleRun> runs) override;
  void settle_by_word(OwnWord word) override;
  void consume(ConsumeRequest request, uint64_t token) override;
  void cancel(ConsumerId consumer, Requester from, uint64_t token, bool last_deliveries) override;
  void set_paused(ConsumerId consumer, bool paused) override;
  void set_channel_limited(ConsumerId consumer, bool limited) override;
  void grant(ConsumerId consumer, uint32_t credits) override;
  void get(bool no_ack, Requester from, uint64_t token) override;
  void peek(Requester from, uint64_t token) override;
  void stat(bool is_use, Requester from, uint64_t token) override;
  void purge(Requester from, uint64_t token) override;
  void sync(Requester from, uint64_t token) override;
  void remove(bool if_unused, bool if_empty, Requester from, uint64_t token) override;
  void close_move(const Origin& origin) override;
  void apply(QueueSettings settings) override;
  void consumers(std::function<void(std::vector<ConsumerInfo>)> done) override;
  void look(std::function<void(QueueLook)> done) override;
  void list_waiting(WaitingQuery query, std::function<void(WaitingPage)> done) override;
  void act_on_waiting(WaitingOrder order, std::function<void(WaitingOutcome)> done) override;
  void park_given(std::vector<GivenMessage> messages,
                  std::function<void(WaitingOutcome)> done) override;
  void redrive(RedriveOrder order, std::shared_ptr<RedriveProgress> progress,
               RedriveEvents events) override;
  void go_redrive(uint64_t redrive) override;
  void cancel_redrive(uint64_t redrive) override;
  void dead_letter_done(uint64_t token, DeadLetterResult result) override;
  bool finish_move(const Origin& origin, std::vector<QueueId> holders) override;

 private:
  QueueShard& home_;
  const std::shared_ptr<QueueActor> actor_;
};

}  // namespace tarry
