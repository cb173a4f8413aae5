#pragma once

#include <cstddef>
#include <cstdint>

#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/settings/settings.h"

namespace tarry {

/// What the machine or the container offers.
struct MachineSize {
  uint64_t memory_bytes = 0;
  size_t cores = 1;
};

/// Every size that follows from memory_limit_bytes. docs/internals/budgets.md lists the rules.
struct MemoryBudget {
  uint64_t alarm_bytes = 0;  // publishers are blocked above it
  /// The shares are fractions of this. It equals alarm_bytes, unless that is too small for any
  /// broker and only serves to block publishers.
  uint64_t limit_bytes = 0;
  size_t workers = 0;
  uint64_t tail_memory_bytes = 0, outbound_high_bytes = 0, http_body_bytes = 0;
  uint64_t large_message_bytes = 0, unfinished_bytes = 0, record_bytes = 0;
  uint32_t http_listings = 0;
  size_t links_max = 0;
  uint64_t due_entries = 0, parked_listed_max = 0;
  MemorySizes sizes;
};

/// Derives the budget. A setting that the operator changed keeps its value.
MemoryBudget split_memory(const Settings& settings, const MachineSize& machine);

/// Sizes process_memory and tunes the allocator. Call it before the store and the shards start.
void apply_memory_budget(const MemoryBudget& budget);

/// Logs the shares, and warns about settings that do not fit the machine.
void log_memory_budget(const MemoryBudget& budget, const MachineSize& machine);

}  // namespace tarry
