#include "queue/flow/suspects.h"

#include <algorithm>
#include <utility>

namespace tarry {
namespace {

constexpr uint64_t kIsolationMs = 5000;
constexpr uint32_t kRoundSizeMax = 65536;
constexpr uint64_t kStopsOfSuspect = 3;
// A worker that is already stopping may still be given a round, so the first stops prove nothing.
constexpr uint64_t kStopsAlone = 3;
// After its round, a suspect looks like any long job.
constexpr uint64_t kStopsOfLongJob = 20;

}  // namespace

void Suspects::reset(bool isolate) {
  all_ = {};
  losses_ = {};
  by_connection_.clear();
  by_consumer_.clear();
  gets_.clear();
  for (const Consumer& consumer : consumers_.all()) {
    if (!isolate || consumer.outstanding == 0) continue;
    by_consumer_[consumer.id()] = {consumer.request.from.connection, consumer.outstanding};
    Held& held = by_connection_[consumer.request.from.connection];
    held.deliveries += consumer.outstanding;
    held.idle_ms = queue_.now_ms() + kIsolationMs;
  }
}

void Suspects::begin_pass() {
  chosen_ = false;
  if (wake_ms_ <= queue_.now_ms()) wake_ms_ = UINT64_MAX;
}

Suspects::Access Suspects::access_of(ConnectionId connection, bool suspect_waits) {
  const auto found = all_.empty() ? by_connection_.end() : by_connection_.find(connection);
  if (found == by_connection_.end() || is_idle(found->second)) return Access::all;
  const Held& held = found->second;
  if (held.round.empty() && !suspect_waits) return Access::others;
  wake_ms_ = std::min(wake_ms_, held.idle_ms);
  if (!held.round.empty()) return suspect_waits && held.room > 0 ? Access::suspects : Access::none;
  if (!std::exchange(chosen_, true)) choose_connection_to_drain();
  return draining_ == connection ? Access::none : Access::others;
}

/// Among equals the choice stays, or they would take turns and none would run empty.
void Suspects::choose_connection_to_drain() {
  const std::optional<ConnectionId> before = std::exchange(draining_, std::nullopt);
  uint64_t fewest = UINT64_MAX;
  for (const Consumer& consumer : consumers_.all()) {
    if (consumer.overdue.hung) continue;
    const ConnectionId connection = consumer.request.from.connection;
    const auto held = by_connection_.find(connection);
    const uint64_t count = held == by_connection_.end() ? 0 : held->second.deliveries;
    if (count > 0 && is_idle(held->second) && consumer.capacity() == 0) continue;  // It may hang.
    if (!consumer.active || count > fewest || (count == fewest && before != connection)) continue;
    fewest = count;
    draining_ = connection;
  }
}

void Suspects::note_handed_out(uint64_t message, ConnectionId connection, ConsumerId consumer) {
  Held& held = by_connection_[connection];
  const bool joins_round = isolates(held);
  if (is_idle(held)) chosen_ = false;
  ++held.deliveries;
  if (!joins_round) {
    held.idle_ms = queue_.now_ms() + kIsolationMs;
    if (!held.round.empty()) held.round = {};
  }
  if (contains(message)) {
    if (!joins_round) {
      held.room = std::exchange(next_round_size_, std::min(2 * next_round_size_, kRoundSizeMax));
      if (!held.lone && !consumers_.is_hung(consumer)) held.lone = message;
    } else if (held.lone && held.round.find(*held.lone)) {
      held.lone.reset();
    }
    --held.room;
    held.round.set(message);
  }
  if (consumer == ConsumerId{}) {
    gets_[message] = connection;
  } else {
    Holder& holder = by_consumer_[consumer];
    holder = {connection, holder.deliveries + 1};
  }
}

void Suspects::count_handed_out(ConnectionId connection, ConsumerId consumer, uint64_t count) {
  Held& held = by_connection_[connection];
  held.deliveries += count;
  held.idle_ms = queue_.now_ms() + kIsolationMs;
  Holder& holder = by_consumer_[consumer];
  holder = {connection, holder.deliveries + count};
}

void Suspects::count_settled(ConsumerId consumer, uint64_t count) {
  const auto holder = by_consumer_.find(consumer);
  if (holder == by_consumer_.end()) return;
  const auto held = by_connection_.find(holder->second.connection);
  count = std::min(count, holder->second.deliveries);
  holder->second.deliveries -= count;
  held->second.deliveries -= count;
  if (holder->second.deliveries == 0) by_consumer_.erase(holder);
  if (held->second.deliveries == 0) by_connection_.erase(held);
}

Suspects::Blame Suspects::note_settled(uint64_t message, ConsumerId consumer,
                                       const Ending& ending) {
  std::optional<ConnectionId> connection;
  if (const auto get = gets_.extract(message)) {
    connection = get.mapped();
  } else if (const auto holder = by_consumer_.find(consumer); holder != by_consumer_.end()) {
    connection = holder->second.connection;
    if (--holder->second.deliveries == 0) by_consumer_.erase(holder);
  }
  if (ending.by_consumer) forget(message);
  if (!connection) return ending.lost ? note_loss(message, {}, ending.orderly) : Blame::none;
  Held& held = by_connection_[*connection];
  Blame blame = ending.lost ? note_loss(message, held, ending.orderly) : Blame::none;
  if (ending.lost && held.deliveries == 1) blame = std::max(blame, Blame::possible);
  if (held.lone == message) held.lone.reset();
  if (held.round.find(message)) {
    held.round.erase(message);
    held.room = 0;
    if (held.round.empty()) held.idle_ms = 0;  // What else it holds is older than the round.
  }
  if (--held.deliveries == 0) by_connection_.erase(*connection);
  return blame;
}

Suspects::Blame Suspects::note_loss(uint64_t message, const Held& held, bool orderly) {
  constexpr uint64_t kAloneUnit = 32;  // One number holds both counts.
  static_assert(kStopsOfLongJob < kAloneUnit);
  const uint64_t before = losses_.find(message).value_or(0);
  uint64_t losses = before % kAloneUnit, alone = before / kAloneUnit;
  const bool in_lone_round = held.lone == message && isolates(held) && held.round.find(message);
  if (losses < kStopsOfLongJob) ++losses;
  if (in_lone_round && alone < kStopsAlone) ++alone;
  losses_.set(message, alone * kAloneUnit + losses);
  // It has outlived its own round. The later one may be to blame, and has to go first next time.
  if (contains(message) && isolates(held) && !held.round.find(message)) {
    all_.erase(message);
    return Blame::none;
  }
  if (!orderly || losses >= kStopsOfSuspect) all_.set(message);
  if (contains(message)) next_round_size_ = 1;
  if (held.lone != message) return Blame::none;
  if (!orderly || alone == kStopsAlone || losses == kStopsOfLongJob) return Blame::certain;
  return in_lone_round ? Blame::likely : Blame::none;
}

void Suspects::forget(uint64_t message) {
  if (losses_.empty()) return;
  all_.erase(message);
  losses_.erase(message);
}

void Suspects::follow(const Lane& lane, const Position& position) {
  const uint64_t message = message_id(lane.number, position);
  if (losses_.find(message) && lane.log->state_of(position) == RecordState::ended) forget(message);
}

void Suspects::forget_purged(const Lanes& lanes) {
  losses_.for_each([&](uint64_t message) {
    if (!lanes.find_live(lane_of_message(message), position_of_message(message))) forget(message);
  });
}

}  // namespace tarry
