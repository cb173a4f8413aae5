#include "queue/stream/queue_need.h"

#include <algorithm>

#include "queue/flow/flow.h"
#include "queue/ready/length_limits.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

Deliverable deliverable_in(const QueueParts& parts) {
  return parts.queue.flow ? parts.queue.flow->deliverable() : Deliverable{parts.lanes.ready()};
}

/// Returns the room that is left below `most`, unless that is too small for `bytes`.
std::optional<QueueNeed> room_below(FeedSizes::Size most, const Lanes& lanes, uint64_t bytes) {
  const uint64_t ready = lanes.ready();
  const uint64_t free_bytes = most.bytes - std::min(most.bytes, lanes.ready_bytes());
  if (ready >= most.messages || (ready > 0 && bytes > free_bytes)) return std::nullopt;
  return QueueNeed{most.messages - ready, free_bytes, ready == 0};
}

/// It takes a little at a time, because the very next message may be one that can go.
std::optional<QueueNeed> need_when_starved(const QueueParts& parts, uint64_t bytes) {
  const QueueSettings& settings = parts.queue.settings();
  const auto room = room_below({settings.max_length.value_or(feed_sizes.starved.messages),
                                settings.max_length_bytes.value_or(feed_sizes.starved.bytes)},
                               parts.lanes, bytes);
  if (!room) {
    if (parts.settlement.unacked() == 0) parts.queue.flow->note_stopped_feed();
    return std::nullopt;
  }
  return QueueNeed{std::min(room->messages, feed_sizes.plain.messages),
                   std::min(room->bytes, std::max(feed_sizes.plain.bytes, bytes)), room->is_empty};
}

}  // namespace

/// A link must not make a length limit drop messages. It leaves half of the limit to others and to
/// retries, and it cannot know the size of what it will get.
uint64_t federation_need_of(const QueueParts& parts) {
  const QueueSettings& settings = parts.queue.settings();
  const uint64_t ready = parts.lanes.ready();
  if (ready == 0) return UINT32_MAX;
  if (!deliverable_in(parts).starved ||
      (settings.max_length_bytes && !refuses_when_full(settings)) ||
      parts.lanes.ready_bytes() >=
          std::min(feed_sizes.choosing.bytes, settings.max_length_bytes.value_or(UINT64_MAX) / 2))
    return 0;
  const uint64_t most =
      std::min(feed_sizes.choosing.messages, settings.max_length.value_or(UINT64_MAX) / 2);
  return most - std::min(most, ready);
}

std::optional<QueueNeed> need_of(const QueueParts& parts, uint64_t bytes) {
  const QueueSettings& settings = parts.queue.settings();
  const Deliverable now = deliverable_in(parts);
  if (!now.starved) parts.queue.figures().set(Figure::feed_stalled_ms, 0);
  // A copy frees nothing, so a large backlog would take the room that consumers need.
  const bool saves_disk = (now.chooses || now.starved) && parts.queue.store.store().disk_alarm();
  if (saves_disk) parts.queue.watch_disk();
  FeedSizes::Size most = now.chooses && !saves_disk ? feed_sizes.choosing : feed_sizes.plain;
  most = {std::min(most.messages, settings.max_length.value_or(UINT64_MAX)),
          std::min(most.bytes, settings.max_length_bytes.value_or(UINT64_MAX))};
  // Where new messages would only stand in line, they come in large batches.
  if (!now.chooses && !now.starved && parts.lanes.ready() > most.messages / 2) return std::nullopt;
  if (const auto room = room_below(most, parts.lanes, bytes)) return room;
  return now.starved && !saves_disk ? need_when_starved(parts, bytes) : std::nullopt;
}

}  // namespace tarry
