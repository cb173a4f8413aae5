#pragma once

#include <cstdint>
#include <memory>

#include "queue/awake_queue.h"
#include "queue/shard/shard_actor.h"

namespace tarry {

/// One queue, for as long as it exists. While it has nothing to do, it *sleeps*: it keeps its log
/// and a few numbers, and gives up its parts, which take several times as much memory. A command
/// wakes it, and it falls asleep only at the end of a turn.
///
/// Only the queue's shard may use it, except for the constructor and attach().
class QueueActor final : public ShardActor {
 public:
  QueueActor(QueueShard& home, QueueId id, std::shared_ptr<QueueProfile> profile);
  ~QueueActor() override;

  /// Makes the parts for the first time, without asking for a turn.
  void attach(const std::shared_ptr<QueueHandle>& handle, QueueSettings settings);

  /// Returns the queue that takes commands. Do not keep the result beyond the turn.
  AwakeQueue& awake() {
    if (!awake_) [[unlikely]]
      wake_for_command();
    return *awake_;
  }
  void publish(const PublishRequest& request) override { awake().publish(request); }
  void settle(Outcome outcome, std::span<const SettleRun> runs) override {
    awake().settle(outcome, runs);
  }

  void arrived(ConsumerId id, uint64_t bytes) override {
    if (awake_) awake_->arrived(id, bytes);
  }
  void start() {
    if (!closed_) awake().start();
  }
  bool hand_over_all() override;
  void close() override;

  bool asleep() const { return !awake_; }
  /// A turn that the queue has asked for still comes, and wakes it.
  void sleep_if_idle();
  void on_turn_end() override;

 private:
  void wake();
  void wake_for_command();

  const QueueId id_;
  const std::shared_ptr<QueueProfile> profile_;
  std::weak_ptr<QueueHandle> handle_;
  SleepingQueue sleeping_;
  std::unique_ptr<AwakeQueue> awake_;  // null while the queue sleeps
  uint32_t counted_second_ = 0;
  uint8_t sleeps_ = 0;  // in that second
  bool closed_ = false;
};

}  // namespace tarry
