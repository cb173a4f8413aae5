#pragma once

// Deletes the exclusive queues of connections that have ended. The caller must be on a shard.

#include <memory>

#include "broker/registry/removal.h"

namespace tarry {

/// Hides all the connection's queues at once, and removes them in slices. Their names are free from
/// here on, so a client that comes back at once may declare them again.
void abandon_exclusive_queues(Core& core, const std::shared_ptr<Vhost>& vhost, ConnectionId owner);

/// Returns a task for the owner's shard that runs `declare`, or `refuse` if the connection has
/// ended by then. Nobody would delete an exclusive queue that is made after that. It needs the
/// lock.
Task unless_owner_ends(Core& core, const std::shared_ptr<Vhost>& vhost, ConnectionId owner,
                       Task declare, Task refuse);

/// Removes one hidden queue now, because its name is needed. It unlocks `lock`.
void remove_abandoned_queue(Core& core, const std::shared_ptr<Vhost>& vhost, QueueEntry& entry,
                            Removal::Lock& lock);

}  // namespace tarry
