#include "queue/retries/given_messages.h"

#include <algorithm>
#include <utility>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/retry/policy.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

Result<Position> append_given(Lane& lane, const GivenMessage& message, bool persistent,
                              uint64_t now_ms) {
  const std::string route = make_route(message.exchange, message.routing_key);
  std::string header;
  if (const auto view = PropertiesView::parse(as_bytes(message.header)))
    append_without_header(header, as_bytes(message.header), *view, "x-delivery-count");
  RecordParts record;
  record.published_ms = now_ms;
  record.counter = message.delivery_count;
  record.persistent = persistent;
  record.route = as_bytes(route);
  record.header = as_bytes(header);
  record.body = as_bytes(message.body);
  return lane.log->append(record);
}

void park_appended(const QueueParts& parts, Lane& lane, const Position& position,
                   const GivenMessage& message) {
  const uint64_t now_ms = parts.queue.now_ceil_ms(), ttl_ms = parts.queue.ttl_ms();
  DueEntry entry{.position = position,
                 .counter = message.delivery_count,
                 .delay_ms = static_cast<uint32_t>(std::min(message.delay_ms, kDelayMsMax)),
                 .body_bytes = static_cast<uint32_t>(message.body.size()),
                 .lane = lane.number};
  const uint64_t expires_ms = ttl_ms == UINT64_MAX ? UINT64_MAX : due_after(now_ms, ttl_ms);
  set_wait(entry, due_after(now_ms, entry.delay_ms), expires_ms);
  parts.waiting.note_expiry(expires_ms);
  (void)lane.log->take_fresh(position, entry.body_bytes);  // It has just been appended.
  lane.log->park(position,
                 {entry.retry_due_ms, now_ms, entry.counter, entry.delay_ms, message.last_error});
  parts.waiting.park(entry);
}

}  // namespace

void park_given_messages(const QueueParts& parts, std::span<const GivenMessage> messages,
                         std::function<void(WaitingOutcome)> done) {
  QueueContext& queue = parts.queue;
  WaitingOutcome outcome;
  if (!queue.settings().retry_enabled) {
    outcome.error = PeerError::precondition_failed(
        queue.label(" has no retries, so messages cannot wait in it; declare it with "
                    "x-delayed-retry-min, or set a retry rule or an override"));
  } else if (queue.disk_refuses()) {
    outcome.error = PeerError::soft(506, queue.label(": the disk is full or writes to it fail"));
  }
  if (outcome.error) return done(std::move(outcome));
  queue.refresh_time();
  for (const GivenMessage& message : messages) {
    const bool persistent = message.persistent || queue.identity.type == QueueType::quorum;
    Lane* lane = parts.lanes.for_priority(message.priority);
    const auto position = lane ? append_given(*lane, message, persistent, queue.now_ceil_ms())
                               : Result<Position>(make_error_code(StoreError::not_found));
    if (!lane || !position) {
      outcome.error = PeerError::soft(
          506, queue.label(": cannot store more messages: ") + position.error().message());
      break;
    }
    queue.counts.add(Figure::published);
    parts.lanes.note_appended(persistent);
    parts.lanes.note_priority(*lane, message.priority);
    park_appended(parts, *lane, *position, message);
    ++outcome.affected;
  }
  queue.schedule();
  if (!queue.identity.durable) return done(std::move(outcome));
  queue.store.when_durable([outcome = std::move(outcome), done = std::move(done)]() mutable {
    done(std::move(outcome));
  });
}

}  // namespace tarry
