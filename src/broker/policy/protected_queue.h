#pragma once

// What the rule of `protect` leaves as it was on a queue that it covers (flow-spec 4). These
// functions need the registry's lock, and a shared one is enough.

#include "broker/registry/registry.h"

namespace tarry {

/// Returns true if some returns are looks in this queue (queue/consumers/looks.h).
bool allows_looks(const QueueIdentity& identity, const QueueInputs& inputs);
/// Returns true if only that rule asks for `retry_rejected`, and the queue's own dead-letter
/// exchange leads back to it, at once or through a queue with a TTL.
bool keeps_own_retry_loop(const Vhost& vhost, const QueueEntry& entry, const QueueInputs& inputs);

}  // namespace tarry
