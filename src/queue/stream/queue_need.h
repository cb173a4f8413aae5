#pragma once

#include <cstdint>
#include <functional>
#include <optional>

#include "queue/queue_parts.h"

namespace tarry {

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
