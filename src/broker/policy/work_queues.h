#pragma once

// Guesses what a queue is for, which only rules with the apply-to `work_queues` ask. Stored rules
// select their queues by it, so it must never judge a queue otherwise than it did before.

#include <string_view>

#include "broker/policy/queue_inputs.h"

namespace tarry {

/// `definition` is that of the queue's policies.
RuledQueue ruled_queue(const QueueIdentity& identity, const QueueSettings& declared,
                       const FieldTable& definition);
inline RuledQueue ruled_queue(const QueueIdentity& identity, const QueueInputs& inputs) {
  return ruled_queue(identity, *inputs.declared, inputs.definition());
}

}  // namespace tarry
