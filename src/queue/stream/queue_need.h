#pragma once

#include <cstdint>
#include <functional>
#include <optional>

#include "queue/queue_parts.h"

namespace tarry {

/// How many ready messages a fed queue collects (docs/reference/streams.md).
struct FeedSizes {
  struct Size {
    uint64_t messages, bytes;
  };
  Size plain{1000, 8 << 20};
  Size choosing{100'000, 256 << 20};           // Federation links stop there too.
  Size starved{1'000'000, uint64_t{4} << 30};  // A length limit replaces it.
};
/// Only tests change it, before any shard runs.
inline FeedSizes feed_sizes;

/// The arguments of QueueHandle::await_need().
struct NeedWaiter {
  uint64_t bytes;
  std::function<void(QueueNeed)> done;
};

/// Returns the most messages that a federation link may fetch now, if the consumers have that room.
uint64_t federation_need_of(const QueueParts& parts);

/// Returns what a fed queue wants from its stream, or nothing unless that is at least `bytes`.
std::optional<QueueNeed> need_of(const QueueParts& parts, uint64_t bytes);

}  // namespace tarry
