#pragma once

#include <atomic>
#include <cstdint>

#include "tarrymq/runtime/memory_pool.h"

namespace tarry {

/// The sizes of buffers and caches that have no setting of their own. The defaults suit a large
/// machine; main/memory_budget.h lowers them to fit memory_limit_bytes.
struct MemorySizes {
  uint64_t spare_chunk_bytes = 32 << 20;   // of each shard
  uint64_t open_chunk_bytes = UINT64_MAX;  // the chunks that the logs of a shard are filling
  uint64_t due_retry_bytes = 64 << 20;     // of each shard: retries that wait for a consumer
  uint64_t scratch_bytes = 64 << 20;       // of each shard: the indexes of groups
  uint64_t due_memtable_bytes = 16 << 20, due_cache_bytes = 32 << 20;
  uint64_t definition_memtable_bytes = 2 << 20, definition_cache_bytes = 8 << 20;
  uint64_t http_bodies_bytes = 256 << 20;        // all request bodies together
  uint64_t http_uncounted_body_bytes = 1 << 20;  // a body up to this size is always accepted
  uint64_t http_json_values = UINT64_MAX;        // in one request body
  uint64_t history_changes = 3'000'000;
  uint64_t week_bytes = 32 << 20;  // the stored figures
  bool keeps_synced_pages = true;  // in the kernel's page cache
};

/// How close the process is to memory_limit_bytes. Each level includes those before it.
enum class MemoryLevel : uint8_t {
  normal,
  shedding,  // caches are emptied
  refusing,  // new definitions are refused
};

/// What all parts of the process know about its memory (docs/internals/budgets.md). The daemon sets
/// the sizes before it starts a thread, and keeps the level up to date.
struct ProcessMemory {
  MemorySizes sizes;
  std::atomic<MemoryLevel> level{MemoryLevel::normal};
  MemoryPool read_windows, unacknowledged, deduplication, definitions;
  MemoryPool unfinished;  // messages and transactions
  MemoryPool attempts;    // where the histories of failed messages are
  MemoryPool causes;      // what has been counted of failed messages

  bool reached(MemoryLevel wanted) const { return level.load(std::memory_order_relaxed) >= wanted; }
};
inline constinit ProcessMemory process_memory;

/// What a definition claims. This covers using it and listing it over HTTP.
inline constexpr uint64_t kQueueClaimBytes = 16 << 10, kExchangeClaimBytes = 4 << 10,
                          kBindingClaimBytes = 2 << 10;

struct ResidentMemory {
  uint64_t total_bytes = 0;
  uint64_t in_use_bytes = 0;  // without the pages of files, which the kernel can reclaim
};
/// Asks the kernel. The first call opens a descriptor that stays open. Any thread may call it.
ResidentMemory resident_memory();

}  // namespace tarry
