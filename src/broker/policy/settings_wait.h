#pragma once

#include <atomic>
#include <functional>
#include <memory>
#include <utility>

#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {

/// Waits until some queues have done all that their new settings ask for, such as storing their
/// backlog. It must be in a shared_ptr, and only the shard that has made it may call it.
class SettingsWait : public std::enable_shared_from_this<SettingsWait> {
 public:
  /// Call this after the queue has been sent its settings.
  void add(QueueHandle& queue) {
    ++left_;
    queue.await_settings([self = shared_from_this()] { self->count_down(); });
  }

  /// Also waits for an earlier one, which must have no follower yet. A command that is repeated
  /// changes no queue, and must still not succeed before the first one.
  void follow(SettingsWait& earlier) {
    if (earlier.finished_) return;
    ++left_;
    earlier.follower_ = shared_from_this();
  }

  /// Ends the additions. `done` runs on this shard if there is one, perhaps at once.
  void then(std::function<void()> done) {
    done_ = std::move(done);
    if (--left_ == 0) finish();
  }

 private:
  /// It posts even on its own shard, because `done` must not run within a queue's turn.
  void count_down() {
    if (--left_ > 0) return;
    if (home_ == nullptr) return finish();
    home_->post([self = shared_from_this()] { self->finish(); });
  }

  void finish() {
    finished_ = true;
    std::exchange(done_, {})();
    if (follower_) std::exchange(follower_, nullptr)->count_down();
  }

  Shard* const home_ = Shard::current();
  std::atomic<size_t> left_{1};
  std::function<void()> done_;
  std::shared_ptr<SettingsWait> follower_;
  bool finished_ = false;
};

}  // namespace tarry
