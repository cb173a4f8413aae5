#pragma once

#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "tarrymq/runtime/slices.h"
#include "tarrymq/runtime/task.h"

namespace tarry {

struct Core;

/// The changes that a leader has accepted, but may not store in the format that its cluster uses.
/// They are only in memory, and are tried again whenever that format rises.
class HeldBack {
 public:
  explicit HeldBack(Core& core) : core_(core) {}

  /// Call this under the hold of the registry's exclusive lock in which the format was found too
  /// old. `retry` replaces an earlier one for this definition's key. It runs on the first shard
  /// without the lock, and may add itself again.
  void add(std::string key, Task retry) { waiting_[std::move(key)] = std::move(retry); }

  /// Follows the format until it is the newest. Only the first shard may call these two.
  void watch();
  /// Runs at once all that the present format may allow, because the broker is about to stop.
  void catch_up();

 private:
  void note_format();
  bool run_due(Slice& slice);

  Core& core_;
  std::map<std::string, Task> waiting_;  // The registry's lock guards it.
  std::vector<Task> due_;
  uint32_t format_ = 0;
};

}  // namespace tarry
