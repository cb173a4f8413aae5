#pragma once

#include <cstdint>
#include <utility>

#include "tarrymq/runtime/shard.h"

namespace tarry {

/// Calls `step` until it returns false: for one slice at once, and after that from the shard's
/// line. Each call costs `steps_each`. The caller must be on `shard`, and `step` must own or check
/// whatever it uses.
template <class Step>
void repeat_in_slices(Shard& shard, int64_t steps_each, Step step) {
  for (int64_t left = kSliceSteps; left > 0; left -= steps_each) {
    if (!step()) return;
    shard.spend(steps_each);
  }
  shard.post_slice([&shard, steps_each, step = std::move(step)]() mutable {
    repeat_in_slices(shard, steps_each, std::move(step));
  });
}

}  // namespace tarry
