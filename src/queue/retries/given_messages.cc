#include "queue/retries/given_messages.h"

#include <algorithm>
#include <utility>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/retry/policy.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

/// Returns no time unless the message is planned. One whose due time has not come cannot have
/// failed, whatever count a migration has guessed for it (job-spec 6).
DueTime planned_until(const QueueContext& queue, const GivenMessage& message) {
  DueTime due = due_time_of(queue, as_bytes(message.header));
  const bool has_failed = message.delivery_count > 0 || !message.last_error.empty();
  if (!due.error.empty() && !has_failed) return due;
  if (due.ms <= queue.now_ms() && (has_failed || !has_due_times(queue))) return {};
  const uint64_t delayed_ms = std::min(queue.now_ceil_ms() + message.delay_ms, kDueTimeMsMax);
  return due.ms >= delayed_ms ? due : DueTime{delayed_ms};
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
  lane.take(position, entry.body_bytes);  // It has just been appended.
  lane.log->park(position,
                 {entry.retry_due_ms, now_ms, entry.counter, entry.delay_ms, message.last_error});
  parts.waiting.park(entry);
}

Result<Position> store_given(const QueueParts& parts, Lane& lane, const GivenMessage& message,
                             bool persistent) {
  const DueTime planned = planned_until(parts.queue, message);
  const std::string route = make_route(message.exchange, message.routing_key);
  std::string header;
  if (const auto view = PropertiesView::parse(as_bytes(message.header)))
    append_without_header(header, as_bytes(message.header), *view, "x-delivery-count");
  RecordParts record;
  record.published_ms = parts.queue.now_ceil_ms();
  record.counter = planned.ms != 0 ? 0 : message.delivery_count;
  record.persistent = persistent;
  record.route = as_bytes(route);
  record.header = as_bytes(header);
  record.body = as_bytes(message.body);
  auto position = lane.log->append(record);
  if (!position) return position;
  parts.lanes.note_appended(persistent);
  parts.lanes.note_priority(lane, message.priority);
  if (planned.ms != 0 || !planned.error.empty()) {
    parts.waiting.plan_appended(lane, *position, record, planned);
  } else {
    park_appended(parts, lane, *position, message);
  }
  return position;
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
    const bool persistent = message.persistent || queue.stores_every_message();
    Lane* lane = parts.lanes.for_priority(message.priority);
    const auto position = lane ? store_given(parts, *lane, message, persistent)
                               : Result<Position>(make_error_code(StoreError::not_found));
    if (!lane || !position) {
      outcome.error = PeerError::soft(
          506, queue.label(": cannot store more messages: ") + position.error().message());
      break;
    }
    queue.counts.add(Figure::published);
    ++outcome.affected;
  }
  queue.schedule();
  if (!queue.identity.durable) return done(std::move(outcome));
  queue.store.when_durable([outcome = std::move(outcome), done = std::move(done)]() mutable {
    done(std::move(outcome));
  });
}

}  // namespace tarry
