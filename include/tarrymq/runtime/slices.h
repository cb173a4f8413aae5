#pragma once

#include <algorithm>
#include <cstdint>
#include <functional>
#include <utility>

#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {

/// The budget for one piece of long work, counted in steps of about a microsecond.
class Slice {
 public:
  static constexpr int64_t kSteps = 2048;
  /// The costs of a command to a queue, and of creating or ending one. They include the work on the
  /// queue's own shard.
  static constexpr int64_t kStepsOfCommand = 4, kStepsOfQueue = 16;

  explicit Slice(int64_t steps = kSteps) : steps_(steps) {}
  /// This slice also ends after a millisecond, for work such as patterns that can take any time.
  explicit Slice(const Clock& clock) : clock_(&clock), ends_at_(clock.steady_now().plus_ms(1)) {}

  int64_t spent() const { return spent_; }
  int64_t left() const { return steps_ - spent_; }
  bool has_room() const { return spent_ < steps_; }
  void spend(int64_t steps) {
    spent_ += steps;
    if (clock_ != nullptr && clock_->steady_now() > ends_at_) spent_ = std::max(spent_, steps_);
  }
  void grant_at_least(int64_t steps) { steps_ = std::max(steps_, spent_ + steps); }

 private:
  int64_t steps_ = kSteps, spent_ = 0;
  const Clock* clock_ = nullptr;
  SteadyTime ends_at_;
};

/// Works while the slice has room, and returns true when it has finished.
using SlicedJob = std::function<bool(Slice&)>;

/// Calls `step` until it returns false: for one slice at once, and after that from the shard's
/// line. Each call costs `steps_each`. The caller must be on `shard`, and `step` must own or check
/// whatever it uses.
template <class Step>
void repeat_in_slices(Shard& shard, int64_t steps_each, Step step) {
  for (Slice slice; slice.has_room(); slice.spend(steps_each)) {
    if (!step()) return;
    shard.spend(steps_each);
  }
  shard.post_slice([&shard, steps_each, step = std::move(step)]() mutable {
    repeat_in_slices(shard, steps_each, std::move(step));
  });
}

}  // namespace tarry
