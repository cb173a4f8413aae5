#pragma once

// What the rule of `protect` leaves as it was on a queue that it covers (flow-spec 4). These
// functions need the registry's lock, and a shared one is enough.

#include "broker/policy/queue_flow.h"

namespace tarry {

/// Returns the flow settings of the rule, without those that would disturb such a queue.
MergedFlow harmless_flow(const QueueIdentity& identity, const QueueEntry& entry,
                         const RetryRule& protection);
Looks looks_of(const QueueIdentity& identity, const QueueEntry& entry);
/// Returns true if only that rule asks for `retry_rejected`, and the queue's own dead-letter
/// exchange leads back to it, at once or through a queue with a TTL.
bool keeps_own_retry_loop(const Vhost& vhost, const QueueEntry& entry);

}  // namespace tarry
