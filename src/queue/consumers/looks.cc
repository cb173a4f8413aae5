#include "queue/consumers/looks.h"

#include "queue/failures/message_facts.h"

namespace tarry {
namespace {

/// A streak goes on if the message is delivered again within this time after its return.
constexpr uint64_t kStreakGapMs = 1000, kStreakGapOfCrashMs = 600'000;
constexpr uint64_t kLooksInARowMax = 10;

bool is_fault(const QueueContext& queue, const RecordView& record) {
  const auto view = PropertiesView::parse(record.header);
  if (!view || !view->has_fault || record.birthmark != 0) return false;
  const auto fault = read_fault({queue.identity, queue.letter_sink()}, record.route, *view);
  return fault && fault->origin != queue.identity.name;
}

MessageRole role_of(const QueueContext& queue, const RecordView& record) {
  if (queue.figures().may_hold_letters.load(std::memory_order_relaxed) &&
      (is_dead_letter(queue, record.header, record.hops) || is_fault(queue, record)))
    return MessageRole::letter;
  if (is_held_until_due(record)) return MessageRole::held;
  const bool answers = has_property(record.header, property_flag::correlation_id) &&
                       !has_property(record.header, property_flag::reply_to);
  return answers ? MessageRole::reply : MessageRole::job;
}

}  // namespace

bool is_dead_letter(const QueueContext& queue, ByteSpan header, uint8_t hops) {
  if (hops == 0) return false;
  const auto view = PropertiesView::parse(header);
  if (!view || has_died_in(view->headers, queue.identity.name)) return false;
  const LastDeath death = last_death(view->headers, {});
  // What has expired in a queue without workers was meant to, and is a job here.
  if (death.reason != "expired") return !death.queue.empty();
  return queue.letter_sink() && queue.letter_sink()->has_workers(queue.identity.vhost, death.queue);
}

uint64_t Looks::streak_of(uint64_t message) const {
  for (const auto& streaks : streaks_) {
    if (const auto found = streaks.empty() ? std::nullopt : streaks.view().find(message))
      return *found;
  }
  return 0;
}

void Looks::give_roles(std::span<Delivery> deliveries) {
  for (Delivery& one : deliveries) {
    one.role = role_of(queue_, one.record);
    if (one.role == MessageRole::job) continue;
    // A dead letter goes on showing the count of its death.
    if (one.role == MessageRole::letter && one.record.hops > 0) one.show_counter &= one.counter > 0;
    const uint64_t message = message_id(one.lane, one.position), streak = streak_of(message);
    if (streak == 0) continue;
    if (streak >> 8 < queue_.now_ms()) {
      for (auto& streaks : streaks_) streaks.get().erase(message);
    } else if ((streak & 0xff) >= kLooksInARowMax) {
      one.role = MessageRole::looping;
    }
  }
}

bool Looks::note_return(Outcome outcome, const SettleRun& settled, bool is_subscribed) {
  if (settled.role == MessageRole::job || outcome <= Outcome::auto_ack ||
      outcome == Outcome::drop || outcome >= Outcome::cut_off)
    return false;
  const bool rejected = outcome < Outcome::drop;
  if (rejected && is_subscribed && settled.role != MessageRole::reply) return false;
  // Clients hand back what they have prefetched after they have cancelled.
  const bool stops = outcome == Outcome::stopped || (rejected && !is_subscribed &&
                                                     settled.consumer != ConsumerId{});
  const bool crashed = outcome == Outcome::channel_closed || outcome == Outcome::timed_out;
  if (stops || (crashed && settled.role == MessageRole::held)) return true;
  if (queue_.now_ms() >= turn_over_ms_) {
    streaks_[1] = std::exchange(streaks_[0], {});
    turn_over_ms_ = queue_.now_ms() + kStreakGapOfCrashMs;
  }
  const uint64_t ends_ms = queue_.now_ms() + (crashed ? kStreakGapOfCrashMs : kStreakGapMs);
  for (uint32_t i = 0; i < settled.run.count; ++i) {
    const uint64_t message = message_id(settled.lane, nth_of(settled.run, i));
    const uint64_t length = std::min((streak_of(message) & 0xff) + 1, kLooksInARowMax);
    streaks_[0].get().set(message, ends_ms << 8 | length);
  }
  return settled.role != MessageRole::looping;
}

}  // namespace tarry
