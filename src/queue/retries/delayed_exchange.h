#pragma once

#include "queue/ready/lanes.h"
#include "queue/retries/waiting_messages.h"

namespace tarry {

/// Takes the fresh messages of a delayed exchange's holding queue, and parks each until its x-delay
/// is over. After a crash, that includes the messages that were stored but not yet parked. They
/// later leave through the dead-letter stage, so that a crash neither loses nor doubles them.
void park_delayed_messages(QueueContext& queue, Lanes& lanes, WaitingMessages& waiting);

}  // namespace tarry
