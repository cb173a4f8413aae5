#pragma once

// An older release stored the queue arguments that it did not know, unchecked. They have no effect
// until a declaration repeats them all, and then they take effect as soon as the format allows it.

#include <memory>
#include <string>
#include <vector>

#include "broker/core.h"
#include "broker/policy/queue_arguments.h"
#include "broker/stored/definition_codec.h"

namespace tarry {

/// Checks the declaration of a stored queue, moves its arguments into `entry`, and notes there
/// which of them the queue ignores. Any thread may call it.
Result<CheckedQueue, PeerError> check_stored_queue(const std::string& vhost,
                                                   definition::StoredQueue& stored,
                                                   QueueEntry& entry);

/// Leaves the arguments that had an effect, so that a queue which is made from them is the same.
void drop_ignored_arguments(definition::StoredQueue& stored);

/// Says which arguments the queue ignores, and what gives them effect. It needs the registry's lock
/// once the entry is there.
std::vector<std::string> ignored_argument_hints(const Core& core, const QueueIdentity& queue,
                                                const QueueEntry& entry);
/// Logs all hints about the arguments of a queue at a start.
void log_stored_arguments(const Core& core, const QueueIdentity& queue, const QueueEntry& entry);

/// Call this on a shard and without the lock, when a declaration with `given` has been accepted for
/// a queue that ignores some arguments. If they take effect, the queue has been sent its settings.
void heed_repeated_arguments(Core& core, const std::shared_ptr<QueueEntry>& entry,
                             const FieldTable& given);

}  // namespace tarry
