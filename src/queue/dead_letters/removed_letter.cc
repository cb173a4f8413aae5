#include "queue/dead_letters/removed_letter.h"

#include "queue/core/clock_watch.h"
#include "queue/failures/attempt_history.h"
#include "tarrymq/amqp/delay.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/queue/message_record.h"

namespace tarry {
namespace {

constexpr std::string_view kRemovedHeader = "x-tarry-removed";
constexpr std::string_view kRemovedDueHeader = "x-tarry-due";  // in broker time

std::string_view last_error_in(const std::string& header) {
  const auto view = PropertiesView::parse(as_bytes(header));
  const auto field = view ? find_field(view->headers, "x-last-error") : std::nullopt;
  return field && field->type == 'S' ? as_text(field->value) : std::string_view();
}

/// A planned job that follows the clock needs no record, because its header plans it again.
MessageRecord::Kind kind_of_wait(const LastParks::Park& park) {
  using enum MessageRecord::Kind;
  if (park.due_ms >= kHaltedMs) return halted;
  if (park.rejected_ms != kNeverRejectedMs) return waiting;
  return park.delay_ms == ClockWatch::kNoMark ? planned : ready;
}

}  // namespace

OutgoingLetter make_removed_letter(const QueueContext& queue, const RecordView& record,
                                   DeathReason reason, uint64_t removed_ms,
                                   std::string_view last_error, std::string_view attempts) {
  OutgoingLetter out;
  out.letter.hops = record.hops == UINT8_MAX ? UINT8_MAX : static_cast<uint8_t>(record.hops + 1);
  const auto view = PropertiesView::parse(record.header);
  if (!view) {
    out.header = as_text(record.header);
    return out;
  }
  const std::string history = attempts.empty() ? "" : attempts_field(view->headers, attempts);
  TableWriter headers(view->headers);
  headers.erase(kRecordHeader);  // The undo believes it.
  headers.set_text(kRemovedHeader, death_reason_name(reason));
  headers.set_number(kRemovedAtHeader, removed_ms);
  if (queue.serves_delayed_exchange())
    headers.set_number(kRemovedDueHeader, delayed_until(record.published_ms, delay_of(*view).ms));
  if (!last_error.empty()) headers.set_text("x-last-error", last_error);
  if (!history.empty()) headers.set({kAttemptsHeader, 'A', as_bytes(history)});
  out.header = without_expiration(record.header, *view, headers);
  out.letter.priority = view->priority;
  out.letter.has_delivery_count = view->has_delivery_count;
  return out;
}

void add_state(OutgoingLetter& out, const Lane& lane, const Fetched& fetched,
               std::string_view attempts, const std::optional<LastParks::Park>& park) {
  MessageRecord record{.counter = park ? park->counter : fetched.counter};
  if (park) {
    record.kind = kind_of_wait(*park);
    record.due_ms = park->due_ms;
    record.failed_ms = park->rejected_ms;
  }
  if (!record.waits() && record.counter == 0) return;
  record.spared = lane.spared(fetched.position, record.counter);
  // The attempts themselves are in the letter's header.
  record.history = history_of({}, last_attempt_kind({}, attempts) == AttemptKind::snooze, {});
  std::string header = with_record(as_bytes(out.header), record, fetched.record.body.size());
  if (!header.empty()) out.header = std::move(header);
}

void bring_state_back(OutgoingLetter& out, bool returns_to_owner, uint64_t now_ms) {
  std::string rest;
  auto record = take_record(as_bytes(out.header), rest);
  if (!record) return;
  out.header = std::move(rest);
  if (!returns_to_owner) return;
  if (record->kind == MessageRecord::Kind::waiting && record->due_ms <= now_ms)
    record->kind = MessageRecord::Kind::ready;
  if (record->waits() && record->kind != MessageRecord::Kind::planned)
    record->error = last_error_in(out.header);
  out.header = with_record(as_bytes(out.header), *record, out.letter.body.size());
  out.letter.errand = Errand::undo;
  out.letter.counter = record->counter;
}

void erase_false_mark(std::string& header) {
  if (!header.contains(kRemovedHeader)) return;
  const auto view = PropertiesView::parse(as_bytes(header));
  if (!view) return;
  std::string rest;
  append_without_header(rest, as_bytes(header), *view, kRemovedHeader);
  header = std::move(rest);
}

std::string_view removal_reason(ByteSpan headers) {
  const auto mark = find_field(headers, kRemovedHeader);
  const std::string_view text = mark && mark->type == 'S' ? as_text(mark->value) : "";
  return text == "purged" || text == "deleted" || text == "duplicate" ? text : std::string_view();
}

void restore_removed(const QueueContext& trash, ByteSpan stored, TableWriter& headers) {
  if (!trash.is_trash() || removal_reason(stored).empty()) return;
  headers.erase(kRemovedHeader);
  headers.erase(kRemovedAtHeader);
  const auto due = find_field(stored, kRemovedDueHeader);
  if (!due || trash.identity.holds_for.empty()) return;
  headers.erase(kRemovedDueHeader);
  const int64_t due_ms = field_integer(*due).value_or(0);
  if (due_ms > static_cast<int64_t>(trash.now_ms()))
    headers.set_number("x-delay", static_cast<uint64_t>(due_ms) - trash.now_ms());
}

}  // namespace tarry
