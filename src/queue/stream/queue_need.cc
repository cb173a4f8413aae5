#include "queue/stream/queue_need.h"

#include <algorithm>

#include "queue/flow/flow.h"

namespace tarry {

std::optional<QueueNeed> need_of(const QueueParts& parts, uint64_t bytes) {
  constexpr uint64_t kFedMessages = 1000, kFedBytes = 8 << 20, kFedPastGroupsMax = 100'000;
  const QueueContext& queue = parts.queue;
  const uint64_t ready = parts.lanes.ready(), ready_bytes = parts.lanes.ready_bytes();
  // The backlog of a few keys must not hold up the others.
  const bool looks_further = queue.flow && queue.flow->waits_only_for_groups() &&
                             parts.consumers.next() != nullptr && ready < kFedPastGroupsMax;
  const uint64_t most = std::min(kFedMessages + (looks_further ? ready : 0),
                                 queue.settings().max_length.value_or(UINT64_MAX));
  const uint64_t most_bytes =
      std::min(std::max(kFedBytes, bytes) + (looks_further ? ready_bytes : 0),
               queue.settings().max_length_bytes.value_or(UINT64_MAX));
  if (ready >= most || (ready > most / 2 && !looks_further)) return std::nullopt;
  if (ready > 0 && ready_bytes + bytes > most_bytes) return std::nullopt;
  return QueueNeed{most - ready, most_bytes - std::min(most_bytes, ready_bytes), ready == 0};
}

}  // namespace tarry
