#include "broker/policy/settings_wait.h"

#include <utility>

namespace tarry {

void SettingsWait::add(QueueHandle& queue) {
  ++left_;
  queue.await_settings([self = shared_from_this()] { self->count_down(); });
}

void SettingsWait::follow(SettingsWait& earlier) {
  if (earlier.finished_) return;
  ++left_;
  earlier.follower_ = shared_from_this();
}

void SettingsWait::then(std::function<void()> done) {
  done_ = std::move(done);
  if (--left_ == 0) finish();
}

/// It posts even on its own shard, because `done` must not run within a queue's turn.
void SettingsWait::count_down() {
  if (--left_ > 0) return;
  if (home_ == nullptr) return finish();
  home_->post([self = shared_from_this()] { self->finish(); });
}

void SettingsWait::finish() {
  finished_ = true;
  std::exchange(done_, {})();
  if (follower_) std::exchange(follower_, nullptr)->count_down();
}

}  // namespace tarry
