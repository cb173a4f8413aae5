#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <mutex>
#include <span>

#include "queue/shard/queue_shard_impl.h"

namespace tarry {

/// What a shard and its batches need of a queue of any type. Only the queue's shard may use it,
/// except for the constructor and join_shard().
class ShardActor : public TurnHook, public std::enable_shared_from_this<ShardActor> {
 public:
  explicit ShardActor(QueueShard& home) : home_(home), home_open_(home.impl().open) {}
  ~ShardActor() override {
    if (!home_is_open()) return;
    std::lock_guard lock(home_.impl().actors_mutex);
    home_.impl().actors.erase(this);
  }

  QueueShard& home() { return home_; }

  virtual void publish(const PublishRequest& request) = 0;
  virtual void settle(Outcome outcome, std::span<const SettleRun> runs) = 0;
  /// A batch of this size has reached its connection on another shard.
  virtual void arrived(ConsumerId id, uint64_t bytes) = 0;
  /// Gives the store everything that is still in memory, for a clean stop. Returns false if it has
  /// to be called again.
  virtual bool hand_over_all() = 0;
  /// Releases logs, indexes and timers without answering, because the shard is closing.
  virtual void close() = 0;

 protected:
  bool home_is_open() const { return home_open_->load(std::memory_order_acquire); }
  void join_shard() {
    std::lock_guard lock(home_.impl().actors_mutex);
    home_.impl().actors.insert(this);
  }

 private:
  QueueShard& home_;
  const std::shared_ptr<std::atomic<bool>> home_open_;
};

}  // namespace tarry
