#pragma once

// Guesses what a queue is for. It looks only at the queue itself, so that no other declaration can
// take a rule away from it. Stored rules select their queues by it, so it must never take a work
// queue for another kind, or the reverse, where it did not before.

#include <string_view>

#include "broker/policy/queue_inputs.h"

namespace tarry {

struct QueueRole {
  enum Kind : uint8_t { work, exclusive, reply, control, wait, wait_or_work, dead_letter };
  Kind kind = work;
  std::string_view reason{};  // such as "named like a wait queue", and "" for work
};

/// `definition` is that of the queue's policies.
QueueRole role_of(const QueueIdentity& identity, const QueueSettings& declared,
                  const FieldTable& definition);
inline QueueRole role_of(const QueueIdentity& identity, const QueueInputs& inputs) {
  return role_of(identity, *inputs.declared, inputs.definition());
}
RuledQueue ruled_queue(const QueueIdentity& identity, const QueueSettings& declared,
                       const FieldTable& definition);
inline RuledQueue ruled_queue(const QueueIdentity& identity, const QueueInputs& inputs) {
  return ruled_queue(identity, *inputs.declared, inputs.definition());
}

}  // namespace tarry
