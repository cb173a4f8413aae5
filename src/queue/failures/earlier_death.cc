#include "queue/failures/earlier_death.h"

#include "queue/dead_letters/dead_letter.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/table_view.h"

namespace tarry {

std::optional<EarlierDeath> earlier_death(ByteSpan headers, RouteParts route,
                                          std::string_view queue) {
  ByteSpan history = deaths_in(headers);
  const LastDeath newest = newest_death(history, route);
  if (FieldView entry; newest.queue == queue && ArrayReader(history).next(entry)) {
    const auto count = find_field(entry.value, "count");
    if (!count || field_integer(*count) != 1) return std::nullopt;
    history = {entry.value.data() + entry.value.size(), history.data() + history.size()};
  }
  const LastDeath earlier = newest_death(history, route);
  // A message that has come by way of a wait queue and then failed here was at work.
  const bool was_at_work = is_consumers_doing(newest.reason) && !is_consumers_doing(earlier.reason);
  // The way through the trash must not make a publisher's claim credible (retry-spec 52).
  if (earlier.queue.empty() || was_at_work || names_queue(history, queue) ||
      !origin_note_allows(headers, earlier.queue))
    return std::nullopt;
  return EarlierDeath{earlier, history};
}

void EarlierDeath::restore(TableWriter& headers) const {
  headers.set({"x-death", 'A', history});
  headers.set_text("x-last-death-reason", death.reason);
  headers.set_text("x-last-death-queue", death.queue);
  headers.set_text("x-last-death-exchange", death.exchange);
}

}  // namespace tarry
