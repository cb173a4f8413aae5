#pragma once

#include <functional>

#include "queue/queue_parts.h"
#include "tarrymq/queue/failures.h"

namespace tarry {

/// Counts a queue's waiting messages and dead letters by cause (retry-spec 46). It reads each of
/// them once and labels it, and it counts a segment again only if that has changed. So a queue pays
/// nothing until somebody asks, and little for being asked again and again.
void start_cause_count(const QueueParts& parts, std::function<void(CauseCensus)> done);

}  // namespace tarry
