#pragma once

#include <cstdint>
#include <deque>
#include <vector>

#include "tarrymq/runtime/slices.h"

namespace tarry {

struct Core;

/// Runs long jobs on the registry, a slice at a time, in the first shard's line. Each slice joins
/// the line only when every shard has had a turn since the last one. The registry's lock is not
/// fair, and without that a shard could wait for it until the job ends.
class SlicedWork {
 public:
  explicit SlicedWork(Core& core);

  /// The job begins after the mail that the shards have now. Any thread may call this.
  void add(SlicedJob job);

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
  std::deque<SlicedJob> jobs_;     // This and the next belong to the first shard.
  bool running_ = false;
};

}  // namespace tarry
