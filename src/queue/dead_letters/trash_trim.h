#pragma once

#include "queue/core/work_share.h"
#include "queue/dead_letters/dead_letter_stage.h"

namespace tarry {

/// Removes the oldest messages of a trash that is beyond its bounds, and reports what is left.
/// `leaving` is the number of messages that a redrive has on their way.
void trim_trash(QueueContext& trash, Lanes& lanes, WorkShare& work, DeadLetterStage& exit,
                uint64_t leaving);

}  // namespace tarry
