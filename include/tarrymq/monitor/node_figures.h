#pragma once

#include <array>
#include <cstdint>

#include "tarrymq/monitor/monitor.h"

namespace tarry::monitor {

/// What the kernel says of this process, and what of it is kept in the history.
struct NodeFigures {
  uint64_t memory_bytes = 0, resident_bytes = 0, memory_limit = 0, machine_memory = 0;
  uint64_t descriptors = 0, descriptors_max = 0;
  uint64_t disk_free = 0, disk_total = 0;  // of the data directory's disk; 0: not known
  uint64_t cpu_user_ms = 0, cpu_system_ms = 0;
  uint64_t disk_read_bytes = 0, disk_written_bytes = 0;  // reads from the page cache do not count
  uint64_t connections = 0;
};
/// Reads some small files and counts the descriptors, so a shard should not call it.
NodeFigures node_figures(Monitor& monitor);

enum NodeValue : size_t { kMemUsed, kFdUsed, kSocketsUsed, kDiskFree, kCpuMs, kNodeValues };
std::array<int64_t, kNodeValues> node_values(const NodeFigures& figures);

}  // namespace tarry::monitor
