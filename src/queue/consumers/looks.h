#pragma once

#include <span>

#include "queue/core/queue_context.h"

// Tells a look into a queue from the failure of a job (flow-spec 4). It goes by the latest
// delivery, because the messages of one queue are alike, and so it keeps nothing for each of them.
namespace tarry::looks {

inline bool is_looked_at(const QueueContext& queue) {
  return queue.figures().shows_dead_letters.load(std::memory_order_relaxed);
}

/// Says whether an arriving message keeps its x-delivery-count, as in a queue that does not count.
bool keeps_count(const QueueContext& queue, const PublishRequest& request);

void judge_deliveries(QueueContext& queue, std::span<Delivery> deliveries);

/// There must be at least one. Those that are looked at go on showing the count of their death.
inline void note_deliveries(QueueContext& queue, std::span<Delivery> deliveries) {
  const Looks looks = queue.settings().looks;
  if (looks > Looks::at_dead_letters || is_looked_at(queue) ||
      (looks == Looks::at_dead_letters && deliveries.back().record.hops > 0)) [[unlikely]]
    judge_deliveries(queue, deliveries);
}

/// Says whether a return is a look. `by_worker` means that a subscribed consumer has rejected it.
inline bool is_look(const QueueContext& queue, bool by_worker) {
  const Looks looks = queue.settings().looks;
  if (looks == Looks::at_nothing || (by_worker && looks != Looks::at_replies)) return false;
  return looks == Looks::at_everything || is_looked_at(queue);
}

}  // namespace tarry::looks
