#pragma once

#include <utility>
#include <vector>

#include "queue/queue_parts.h"
#include "queue/ready/backlog.h"

namespace tarry {

/// Opens a stored queue's logs at startup and hands their contents to the parts. For each move into
/// the queue that may be unfinished, it adds the origin and the queue's id to `origins`.
void recover_queue(const QueueParts& parts, Backlog& backlog,
                   std::vector<std::pair<Origin, QueueId>>& origins);

/// Finishes a move out of this queue whose copy recovery has found in `holders`
/// (docs/internals/crash-safety.md). Returns false if nothing is left to do for it.
bool finish_interrupted_move(const QueueParts& parts, const Origin& origin,
                             std::vector<QueueId> holders);

}  // namespace tarry
