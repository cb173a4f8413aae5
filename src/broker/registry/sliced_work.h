#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <deque>
#include <functional>
#include <vector>

#include "tarrymq/runtime/clock.h"

namespace tarry {

struct Core;

/// The work that one turn of a shard may do for long jobs, counted in steps. A step takes about a
/// microsecond.
class Slice {
 public:
  static constexpr size_t kSteps = 2048;
  /// Creating or ending a queue costs this much. It includes the work on the queue's own shard.
  static constexpr size_t kStepsOfQueue = 16;

  Slice() = default;
  /// This slice also ends after a millisecond, because a pattern can take any time.
  explicit Slice(const Clock& clock) : clock_(&clock), ends_at_(clock.steady_now().plus_ms(1)) {}

  size_t left() const { return left_; }
  bool has_room() const { return left_ > 0; }
  void spend(size_t steps) {
    left_ -= std::min(left_, steps);
    if (clock_ != nullptr && clock_->steady_now() > ends_at_) left_ = 0;
  }
  void grant_at_least(size_t steps) { left_ = std::max(left_, steps); }

 private:
  size_t left_ = kSteps;
  const Clock* clock_ = nullptr;
  SteadyTime ends_at_;
};

/// Runs long jobs on the registry, a slice at a time, in the first shard's line. Each slice joins
/// the line only when every shard has had a turn since the last one. The registry's lock is not
/// fair, and without that a shard could wait for it until the job ends.
class SlicedWork {
 public:
  /// Works while the slice has room, and returns true when it has finished.
  using Job = std::function<bool(Slice&)>;

  explicit SlicedWork(Core& core);

  /// The job begins after the mail that the shards have now. Any thread may call this.
  void add(Job job);

  /// Returns what a request may do at once on the calling shard, before it adds a job for the rest.
  /// All requests of a turn share this slice, but each has room for a small change.
  Slice& slice_of_turn();

 private:
  struct TurnShare {
    Slice slice;
    uint64_t turn = 0;
  };

  void run_slice();

  Core& core_;
  std::vector<TurnShare> shares_;  // one for each shard, which only that shard uses
  std::deque<Job> jobs_;           // This and the next belong to the first shard.
  bool running_ = false;
};

}  // namespace tarry
