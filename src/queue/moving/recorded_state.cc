#include "queue/moving/recorded_state.h"

#include <algorithm>

#include "tarrymq/retry/policy.h"

namespace tarry {
namespace {

using RecordKind = MessageRecord::Kind;

/// A time that the header gives too goes on following the clock (job-spec 27).
DueTime planned_time(const QueueContext& queue, ByteSpan header, const MessageRecord& record,
                     TimeOfDay day) {
  constexpr uint64_t kSameWithinMs = 250;
  DueTime own = due_time_of(queue, header);
  if (record.kind != RecordKind::planned) return own;
  const uint64_t due_ms = std::clamp<uint64_t>(day.to_broker_ms(record.due_ms), 1, kDueTimeMsMax);
  const bool is_same = std::max(own.ms, due_ms) - std::min(own.ms, due_ms) <= kSameWithinMs;
  return is_same && own.ms != 0 ? own : DueTime{due_ms};
}

void wait_again(const QueueContext& queue, WaitingMessages& waiting, Lane& lane,
                const Position& position, const RecordParts& parts, const MessageRecord& record,
                TimeOfDay day) {
  const uint64_t now_ms = queue.now_ceil_ms();
  const uint64_t failed_ms =
      record.failed_ms == 0 ? now_ms
                            : std::clamp<uint64_t>(day.to_broker_ms(record.failed_ms), 1, now_ms);
  ParkEvent event{kHaltedMs + failed_ms, failed_ms, record.counter, 0, record.error};
  if (record.kind == RecordKind::waiting) {
    event.due_ms = std::clamp(day.to_broker_ms(record.due_ms), failed_ms, kDueTimeMsMax);
    event.delay_ms = static_cast<uint32_t>(std::min(event.due_ms - failed_ms, kDelayMsMax));
  }
  RecordView view;
  view.published_ms = parts.published_ms;
  view.ttl_ms = parts.ttl_ms;
  view.header = parts.header;
  view.body = parts.body;
  const uint64_t expires_ms = queue.expires_ms(view, position.segment);
  describe_record(queue, event, view, expires_ms);
  event.entry_body_bytes = event.body_bytes;
  DueEntry entry{.position = position,
                 .counter = record.counter,
                 .delay_ms = event.delay_ms,
                 .body_bytes = event.body_bytes,
                 .lane = lane.number};
  set_wait(entry, event.due_ms, expires_ms);
  lane.take(position, entry.body_bytes);
  lane.log->park(position, event);
  waiting.note_expiry(expires_ms);
  waiting.park(entry);
}

}  // namespace

MessageRecord record_of(const QueueContext& queue, const Lane& lane, const Fetched& fetched,
                        const DueEntry* entry, TimeOfDay day) {
  const RecordView& stored = fetched.record;
  const Position& position = fetched.position;
  MessageRecord record{.source = {queue.id.value, lane.number, position.segment, position.ordinal},
                       .series = FailureLog(*lane.log).incarnation_of(position.segment),
                       .published_ms = day.from_broker_ms(stored.first_published_ms()),
                       .counter = entry ? entry->counter : fetched.counter,
                       .hops = stored.hops};
  if (const auto back = queue.counts_deliveries() ? lane.came_back().find(position) : std::nullopt)
    record.counter = back->counter;
  record.spared = lane.spared(position, record.counter);
  // A birthmark says that the broker has moved the message, and so vouches for such headers.
  const auto view = PropertiesView::parse(stored.header);
  if (stored.birthmark != 0 || (view && !view->has_death && !view->has_fault))
    record.birthmark = birthmark_of(stored, queue.id, lane.number, position);
  if (!entry) return record;
  record.kind = entry->planned      ? RecordKind::planned
                : is_halted(*entry) ? RecordKind::halted
                                    : RecordKind::waiting;
  if (!is_halted(*entry)) record.due_ms = day.from_broker_ms(entry->retry_due_ms);
  if (!entry->planned) record.failed_ms = day.from_broker_ms(delay_start_ms(*entry));
  return record;
}

void restore_state(const QueueContext& queue, WaitingMessages& waiting, Lane& lane,
                   const Position& position, const RecordParts& parts, const MessageRecord& record,
                   TimeOfDay day) {
  constexpr size_t kHistoryBytesMax = 4096;
  const FailureLog log(*lane.log);
  if (!record.history.empty() && record.history.size() <= kHistoryBytesMax)
    log.segment_of(position)->set_attempts(position.ordinal, record.history);
  if (record.spared > 0 && record.spared <= record.counter)
    log.set_failures({position, 1}, record.counter - record.spared, record.counter);
  if (record.kind == RecordKind::waiting || record.kind == RecordKind::halted)
    return wait_again(queue, waiting, lane, position, parts, record, day);
  lane.log->note_error(position, record.error);
  if (const DueTime due = planned_time(queue, parts.header, record, day);
      due.holds_back(queue.now_ms()))
    waiting.plan_appended(lane, position, parts, due);
}

}  // namespace tarry
