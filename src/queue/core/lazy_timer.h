#pragma once

#include <memory>
#include <utility>

#include "tarrymq/runtime/timer_wheel.h"

namespace tarry {

/// A timer that takes one word until it is first used. Most queues never wait for anything, and a
/// broker may have a hundred thousand of them.
class LazyTimer {
 public:
  /// Returns the timer. Only the first call uses `on_due`.
  template <class OnDue>
  Timer& get(OnDue&& on_due) {
    if (!timer_) timer_ = std::make_unique<Timer>(std::forward<OnDue>(on_due));
    return *timer_;
  }
  bool scheduled() const { return timer_ && timer_->scheduled(); }
  void cancel() {
    if (timer_) timer_->cancel();
  }

 private:
  std::unique_ptr<Timer> timer_;
};

}  // namespace tarry
