#pragma once

// Guesses what a queue is for. It looks only at the queue itself, so that no other declaration can
// take a rule away from it. Stored rules select their queues by it, so it must never take a work
// queue for another kind, or the reverse, where it did not before.

#include <string_view>

#include "broker/registry/registry.h"

namespace tarry {

struct QueueRole {
  enum Kind : uint8_t { work, exclusive, reply, control, wait, wait_or_work, dead_letter };
  Kind kind = work;
  std::string_view reason{};  // such as "named like a wait queue", and "" for work
};

QueueRole role_of(const QueueIdentity& identity, const QueueEntry& entry);
/// The same for a queue of which only the name is known.
QueueRole role_of(std::string_view name);

RuledQueue ruled_queue(const QueueIdentity& identity, const QueueEntry& entry);
inline RuledQueue ruled_queue(const QueueEntry& entry) {
  return ruled_queue(entry.identity(), entry);
}

}  // namespace tarry
