#include "queue/stream/queue_need.h"

#include <algorithm>

#include "queue/flow/flow.h"
#include "queue/ready/length_limits.h"

namespace tarry {
namespace {

// The backlog of a few keys must not hold up the others, so a queue takes this much to get past it.
constexpr uint64_t kPastGroupsMax = 100'000;

bool looks_past_groups(const QueueParts& parts) {
  return parts.queue.flow && parts.queue.flow->waits_only_for_groups() &&
         parts.lanes.ready() < kPastGroupsMax;
}

}  // namespace

/// A link must not make a length limit drop messages. It leaves half of the limit to others and to
/// retries, and it cannot know the size of what it will get.
uint64_t federation_need_of(const QueueParts& parts) {
  constexpr uint64_t kFetchedBytesMax = 256 << 20;
  const QueueSettings& settings = parts.queue.settings();
  const uint64_t ready = parts.lanes.ready();
  if (ready == 0) return UINT32_MAX;
  if (!looks_past_groups(parts) || (settings.max_length_bytes && !refuses_when_full(settings)) ||
      parts.lanes.ready_bytes() >=
          std::min(kFetchedBytesMax, settings.max_length_bytes.value_or(UINT64_MAX) / 2))
    return 0;
  const uint64_t most = std::min(kPastGroupsMax, settings.max_length.value_or(UINT64_MAX) / 2);
  return most - std::min(most, ready);
}

std::optional<QueueNeed> need_of(const QueueParts& parts, uint64_t bytes) {
  constexpr uint64_t kFedMessages = 1000, kFedBytes = 8 << 20;
  const QueueContext& queue = parts.queue;
  const uint64_t ready = parts.lanes.ready(), ready_bytes = parts.lanes.ready_bytes();
  const bool looks_further = looks_past_groups(parts) && parts.consumers.next() != nullptr;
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
