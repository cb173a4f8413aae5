#include "queue/figure_publisher.h"

#include <utility>

namespace tarry {
namespace {

constexpr uint64_t kSizesMs = 100;

/// Returns a number that changes with whatever a client, an operator or the time does to the queue.
/// It stays the same after a turn in which the queue was only woken.
uint64_t activity_of(const QueueCounters& c, uint64_t messages, uint64_t consumers) {
  const uint64_t counted = c[Figure::published] + c[Figure::delivered] +
                           c[Figure::delivered_no_ack] + c[Figure::got] + c[Figure::got_no_ack] +
                           c[Figure::acked] + c[Figure::rejected] + c[Figure::retries_redelivered];
  return 1 + counted + (messages << 24) + (consumers << 48);
}

}  // namespace

void FigurePublisher::publish(const QueueParts& parts) {
  const QueueContext& queue = parts.queue;
  QueueFigures& figures = queue.figures();
  const uint64_t ready = parts.lanes.ready(), unacked = parts.settlement.unacked();
  const uint64_t delayed = parts.retries.waiting_count(), consumers = parts.consumers.count();
  const Companion* companion = parts.waiting.companion();
  ages.end_turn(parts, ready);
  figures.set(Figure::ready, ready);
  figures.set(Figure::ready_bytes, parts.lanes.ready_bytes());
  figures.set(Figure::unacked, unacked);
  figures.set(Figure::unacked_bytes, parts.settlement.unacked_bytes());
  figures.set(Figure::persistent, parts.lanes.persistent_share(ready + unacked + delayed));
  figures.set(Figure::delayed, delayed);
  figures.set(Figure::delayed_bytes, companion ? companion->body_bytes() : 0);
  figures.set(Figure::halted, companion ? companion->halted() : 0);
  figures.set(Figure::planned, parts.waiting.planned_count());
  figures.set(Figure::next_due_ms, companion ? companion->next_due_ms().value_or(0) : 0);
  figures.set(Figure::last_due_ms, companion ? companion->last_due_ms().value_or(0) : 0);
  figures.set(Figure::owed_since_ms, parts.waiting.owed_since_ms());
  figures.set(Figure::dead_lettering, parts.dead_letters.letter_count());
  figures.set(Figure::trash_pending, parts.dead_letters.trash_count());
  figures.set(Figure::consumers, consumers);
  const QueueSettings& settings = queue.settings();
  figures.set(Figure::expires_onward, settings.message_ttl_ms && queue.expires_onward());
  const uint64_t activity = activity_of(queue.counts, ready + delayed, consumers);
  if (std::exchange(marks.last_activity, activity) != activity)
    figures.set(Figure::active_at_ns, static_cast<uint64_t>(queue.time().ns));
  publish_consumer_use(queue, parts.consumers);
  figures.publish(queue.counts);
  // The sizes cost a look at every segment. The logs also publish them after they have written.
  if (queue.now_ms() >= marks.sizes_published_ms + kSizesMs) {
    marks.sizes_published_ms = queue.now_ms();
    parts.lanes.publish_sizes();
  }
}

void FigurePublisher::publish_consumer_use(const QueueContext& queue, const Consumers& consumers) {
  const bool some = consumers.count() > 0, able = consumers.next() != nullptr;
  if (some == had_consumers_ && able == use_.able) return;
  const int64_t now_ns = queue.time().ns;
  use_ = had_consumers_ ? use_.changed_to(able, now_ns) : ConsumerUse::begun(able, now_ns);
  if (some != had_consumers_)
    queue.figures().set(Figure::consumer_left_ms, some ? 0 : queue.now_ms());
  had_consumers_ = some;
  queue.figures().publish(use_);
}

}  // namespace tarry
