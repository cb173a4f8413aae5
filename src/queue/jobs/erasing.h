#pragma once

#include <functional>

#include "queue/ids/withdrawals.h"
#include "queue/queue_parts.h"
#include "tarrymq/queue/erasure.h"

namespace tarry {

/// Erases the messages that match a filter (retry-spec 49 and 59). It walks the log, in which a
/// message keeps its place whatever its state, so one that changes its state is seen all the same.
/// `withdrawals` makes that part of the queue if it does not exist.
void start_erasing(const QueueParts& parts, std::function<Withdrawals&()> withdrawals,
                   EraseOrder order, std::function<void(EraseOutcome)> done);

}  // namespace tarry
