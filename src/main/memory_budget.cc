#include "main/memory_budget.h"

#include <malloc.h>

#include <algorithm>

#include "tarrymq/runtime/connection_memory.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr uint64_t kKiB = 1024, kMiB = 1024 * kKiB;
constexpr uint64_t kUsableLimitMin = 16 * kMiB, kBytesPerWorker = 32 * kMiB;

MemorySizes sizes_for(const MemoryBudget& budget) {
  MemorySizes sizes;
  const auto lower = [&](uint64_t& size, uint64_t divisor) {
    size = std::min(size, budget.limit_bytes / divisor);
  };
  lower(sizes.spare_chunk_bytes, 16 * budget.workers);
  lower(sizes.open_chunk_bytes, 16 * budget.workers);
  lower(sizes.due_retry_bytes, 8 * budget.workers);
  lower(sizes.scratch_bytes, 8 * budget.workers);
  lower(sizes.due_memtable_bytes, 32);
  lower(sizes.due_cache_bytes, 32);
  lower(sizes.definition_memtable_bytes, 64);
  lower(sizes.definition_cache_bytes, 64);
  lower(sizes.http_bodies_bytes, 16);
  lower(sizes.http_uncounted_body_bytes, 8192);
  lower(sizes.http_json_values, 512);
  lower(sizes.history_changes, 1024);
  lower(sizes.week_bytes, 32);
  return sizes;
}

}  // namespace

MemoryBudget split_memory(const Settings& settings, const MachineSize& machine) {
  const uint64_t by_machine = machine.memory_bytes / 10 * 6;
  MemoryBudget budget;
  budget.alarm_bytes = settings.memory_limit_bytes != 0 ? settings.memory_limit_bytes : by_machine;
  const uint64_t limit = budget.alarm_bytes >= kUsableLimitMin
                             ? budget.alarm_bytes
                             : std::max(by_machine, kUsableLimitMin);
  budget.limit_bytes = limit;
  budget.workers = settings.workers != 0
                       ? settings.workers
                       : std::clamp<size_t>(limit / kBytesPerWorker, 1, machine.cores);
  // Most configuration files began as a copy of all defaults, so a default is not a choice.
  const Settings defaults = *resolve_settings({});
  budget.tail_memory_bytes = settings.tail_memory_bytes != defaults.tail_memory_bytes
                                 ? settings.tail_memory_bytes
                                 : std::clamp(limit / 8, 4 * kMiB, settings.tail_memory_bytes);
  budget.outbound_high_bytes =
      settings.outbound_high_bytes != defaults.outbound_high_bytes
          ? settings.outbound_high_bytes
          : std::clamp(limit / 512, 64 * kKiB, settings.outbound_high_bytes);
  budget.http_body_bytes = std::min(limit / 32, 64 * kMiB);
  budget.http_listings = static_cast<uint32_t>(std::clamp<uint64_t>(limit / (64 * kMiB), 2, 8));
  budget.large_message_bytes = settings.large_message_bytes != 0
                                   ? settings.large_message_bytes
                                   : std::clamp(limit / 256, 256 * kKiB, 16 * kMiB);
  budget.unfinished_bytes = std::max(limit / 16, 2 * kMiB);
  budget.links_max = limit / (64 * kKiB);
  budget.record_bytes = limit / 8;
  budget.due_entries = std::min(limit / kKiB, 512 * kKiB);
  budget.parked_listed_max = std::min(limit / kMiB, kKiB);
  budget.sizes = sizes_for(budget);
  budget.sizes.keeps_synced_pages = machine.memory_bytes >= 192 * kMiB;
  return budget;
}

void apply_memory_budget(const MemoryBudget& budget) {
  const uint64_t limit = budget.limit_bytes;
  process_memory.sizes = budget.sizes;
  process_memory.read_windows.set_size(limit / 16);
  process_memory.unacknowledged.set_size(limit / 4);
  process_memory.deduplication.set_size(limit / 8);
  process_memory.attempts.set_size(limit / 16);
  process_memory.causes.set_size(limit / 32);
  process_memory.unfinished.set_size(budget.unfinished_bytes);
  connection_memory.set_limit(limit);
  process_memory.definitions.set_size(limit);
#ifdef __GLIBC__
  // By default glibc raises these thresholds until each thread keeps up to 64 MiB at the top of its
  // heap, where malloc_trim() does not reach.
  const auto kept = static_cast<int>(std::clamp(limit / 128 / budget.workers, kMiB, 32 * kMiB));
  ::mallopt(M_MMAP_THRESHOLD, kept);
  ::mallopt(M_TRIM_THRESHOLD, 2 * kept);
  // By default glibc collects small freed blocks and merges them all in some later call, which
  // stops a thread for tens of milliseconds after 100,000 bindings were removed.
  ::mallopt(M_MXFAST, 0);
#endif
}

void log_memory_budget(const MemoryBudget& budget, const MachineSize& machine) {
  const auto log = log_for("main");
  log->info(
      "{} MiB of memory and {} cores are available: memory_limit_bytes is {}, tail_memory_bytes "
      "{}, outbound_high_bytes {} and workers {}; the due index keeps {} entries in memory, and an "
      "HTTP body may have {} bytes",
      machine.memory_bytes / kMiB, machine.cores, budget.alarm_bytes, budget.tail_memory_bytes,
      budget.outbound_high_bytes, budget.workers, budget.due_entries, budget.http_body_bytes);
  if (budget.alarm_bytes > machine.memory_bytes) {
    log->warn("memory_limit_bytes exceeds the available memory, so it cannot protect the broker");
  }
  if (budget.tail_memory_bytes > budget.limit_bytes / 2) {
    log->warn(
        "tail_memory_bytes is more than half of memory_limit_bytes; leave it unset to get a value "
        "that fits");
  }
}

}  // namespace tarry
