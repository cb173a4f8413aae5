#pragma once

#include <algorithm>
#include <atomic>
#include <cstdint>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/queue/queue_settings.h"

namespace tarry {

/// Counts the changes of the parameters of links and of the set of federated queues. The links'
/// thread reads it without the registry's lock.
inline std::atomic<uint64_t> link_change_count{0};

inline bool is_federation_key(const std::pair<std::string, FieldValue>& entry) {
  return entry.first.starts_with("federation-upstream");
}
inline bool federates(const FieldTable& policy) {
  return std::ranges::any_of(policy.entries, is_federation_key);
}
inline void note_if_federated(const QueueIdentity& queue, const FieldTable& policy) {
  if (!queue.exclusive && federates(policy)) ++link_change_count;
}

}  // namespace tarry
