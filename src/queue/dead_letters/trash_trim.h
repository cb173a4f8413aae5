#pragma once

#include "queue/core/work_share.h"
#include "queue/ready/lanes.h"

namespace tarry {

/// Removes the oldest messages of a trash that is beyond its bounds, and reports what is left.
/// `leaving` is the number of messages that a redrive has on their way.
void trim_trash(QueueContext& trash, Lanes& lanes, WorkShare& work, uint64_t leaving);

}  // namespace tarry
