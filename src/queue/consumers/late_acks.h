#pragma once

#include "queue/ids/withdrawals.h"

namespace tarry {

/// Counts the acknowledgement of an overdue delivery, and ends its message if that is still live
/// (job-spec 24). A log never uses a position twice, so no other message can be there.
void acknowledge_late(const QueueParts& parts, Withdrawals& withdrawals, const SettleRun& delivery);

}  // namespace tarry
