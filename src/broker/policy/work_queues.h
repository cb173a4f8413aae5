#pragma once

// Tells work queues from those that serve them, for rules that apply to `work_queues`. It looks
// only at the queue itself, so that no other declaration can take a rule away from it.

#include <string_view>

#include "broker/registry/registry.h"

namespace tarry {

/// A longer TTL is taken for a limit on the age of jobs, and not for a delay.
inline constexpr uint32_t kWaitTtlMsMax = 86'400'000;

/// Returns why this is no work queue, such as "named like a wait queue", or "".
std::string_view why_no_work_queue(const QueueIdentity& identity, const QueueEntry& entry);
/// The same for a queue of which only the name is known.
std::string_view why_no_work_queue(std::string_view name);

inline RuledQueue ruled_queue(const QueueEntry& entry) {
  const QueueIdentity& identity = entry.identity();
  return {identity.name, identity.type, why_no_work_queue(identity, entry).empty()};
}

}  // namespace tarry
