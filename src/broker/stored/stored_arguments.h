#pragma once

#include <string>

#include "broker/core.h"
#include "broker/policy/queue_arguments.h"
#include "broker/stored/definition_codec.h"

namespace tarry {

/// Checks the declaration of a stored queue at a start, and moves its arguments into `entry`. An
/// older release stored arguments that it did not know, so this also decides which the queue
/// ignores. Any thread may call it.
Result<CheckedQueue, PeerError> check_stored_queue(const Core& core, const std::string& vhost,
                                                   definition::StoredQueue& stored,
                                                   QueueEntry& entry);

}  // namespace tarry
