#pragma once

#include <functional>
#include <string>

#include "queue/queue_parts.h"
#include "tarrymq/queue/flow.h"

namespace tarry {

using GroupsDone = std::function<void(GroupAnswer)>;

/// Looks at one group, or walks over all of them to find the largest.
void start_group_listing(const QueueParts& parts, GroupQuery query, GroupsDone done);

/// Removes the waiting and ready messages of a group, once the queue is sorted (flow-spec 41).
void start_group_purge(const QueueParts& parts, std::string key, uint64_t messages_max,
                       GroupsDone done);

}  // namespace tarry
