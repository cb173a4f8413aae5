#include "queue/consumers/looks.h"

#include "queue/failures/message_facts.h"

namespace tarry::looks {
namespace {

/// There is no answer for a message that has expired, which may as well be a job from a wait queue.
std::optional<bool> is_for_looks(const QueueContext& queue, ByteSpan header, uint8_t hops) {
  const Looks looks = queue.settings().looks;
  if (looks == Looks::at_nothing || looks == Looks::at_everything)
    return looks == Looks::at_everything;
  const auto view = PropertiesView::parse(header);
  if (!view) return false;
  if (looks == Looks::at_replies) return view->correlation_id && !view->reply_to;
  const LastDeath death = hops > 0 ? last_death(view->headers, {}) : LastDeath();
  if (death.reason == "expired") return std::nullopt;
  return !death.queue.empty() && !has_died_in(view->headers, queue.identity.name);
}

}  // namespace

bool keeps_count(const QueueContext& queue, const PublishRequest& request) {
  return is_for_looks(queue, request.header, request.hops).value_or(false);
}

void judge_deliveries(QueueContext& queue, std::span<Delivery> deliveries) {
  const RecordView& latest = deliveries.back().record;
  const bool is_shown =
      is_for_looks(queue, latest.header, latest.hops).value_or(is_looked_at(queue));
  queue.figures().shows_dead_letters.store(is_shown, std::memory_order_relaxed);
  if (!is_shown) return;
  for (Delivery& one : deliveries) one.show_counter &= one.counter > 0;
}

}  // namespace tarry::looks
