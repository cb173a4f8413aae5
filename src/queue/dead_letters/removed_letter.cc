#include "queue/dead_letters/removed_letter.h"

#include "queue/failures/attempt_history.h"
#include "tarrymq/amqp/delay.h"
#include "tarrymq/amqp/properties.h"

namespace tarry {
namespace {

constexpr std::string_view kRemovedHeader = "x-tarry-removed";
constexpr std::string_view kRemovedDueHeader = "x-tarry-due";  // in broker time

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
