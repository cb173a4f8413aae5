#pragma once

#include "tarrymq/runtime/process_memory.h"

// When unfinished messages and transactions leave memory (docs/internals/budgets.md).

namespace tarry {

inline bool unfinished_memory_exhausted() {
  return process_memory.unfinished.used() / 2 > process_memory.unfinished.size();
}

/// Decides whether `bytes` that are already claimed should go to the disk. Small amounts are not
/// worth a file until twice the pool's size is in use.
inline bool should_spill(uint64_t bytes) {
  constexpr uint64_t kWorthAFileBytes = 16u << 10;
  return bytes >= kWorthAFileBytes ? process_memory.unfinished.full()
                                   : unfinished_memory_exhausted();
}

}  // namespace tarry
