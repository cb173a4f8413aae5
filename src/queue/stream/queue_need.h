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

/// Returns what a fed queue wants from its stream, or nothing unless that is at least `bytes`.
std::optional<QueueNeed> need_of(const QueueParts& parts, uint64_t bytes);

}  // namespace tarry
