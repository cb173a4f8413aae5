#pragma once

#include <algorithm>
#include <cstddef>
#include <cstdint>

#include "tarrymq/runtime/memory_pool.h"

namespace tarry {

/// The parts of the memory limit that all AMQP connections share (docs/internals/budgets.md).
struct ConnectionMemory {
  /// A lower memory limit only raises the alarm earlier. Consumers must still be able to work.
  static constexpr size_t kLimitMin = 32 << 20;
  /// What a connection costs when the kernel's buffers are full in both directions.
  static constexpr size_t kConnectionBytes = 150 << 10;

  /// Call it before the shards start.
  void set_limit(size_t bytes) {
    limit = std::max(bytes, kLimitMin);
    input.set_size(limit / 8);
    output.set_size(limit / 4);
    gets.set_size(limit / 16);
    channels.set_size(limit / 4);
  }
  bool limited() const { return limit != SIZE_MAX; }
  size_t default_connections_max() const { return limit / kConnectionBytes; }

  MemoryPool input;     // received and not yet handed on
  MemoryPool output;    // on its way from a queue to a socket
  MemoryPool gets;      // reserved for the answers to basic.get
  MemoryPool channels;  // channels and consumers
  size_t limit = SIZE_MAX;
};
inline constinit ConnectionMemory connection_memory;

}  // namespace tarry
