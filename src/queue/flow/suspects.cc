#include "queue/flow/suspects.h"

#include <algorithm>
#include <bit>
#include <utility>

namespace tarry {
namespace {

constexpr uint32_t kRoundSizeMax = 65536;
/// A later stop lengthens no trial, or deployments would keep tasks apart that a worker only holds.
constexpr uint64_t kTimedStopMsMax = 600'000;

}  // namespace

void Suspects::reset(bool isolate) {
  all_ = {};
  losses_ = {};
  by_connection_.clear();
  by_consumer_.clear();
  gets_.clear();
  for (const Consumer& consumer : consumers_.all()) {
    if (!isolate || consumer.outstanding == 0) continue;
    by_consumer_[consumer.id()] = {consumer.request.from.connection, consumer.outstanding,
                                   consumer.serial};
    Held& held = by_connection_[consumer.request.from.connection];
    held.deliveries += consumer.outstanding;
    held.idle_ms = queue_.now_ms() + kIsolationMs;
  }
}

void Suspects::begin_pass() {
  chosen_ = false;
  if (wake_ms_ <= queue_.now_ms()) wake_ms_ = UINT64_MAX;
}

LossRecord Suspects::record_of(uint64_t message) const {
  return std::bit_cast<LossRecord>(losses_.find(message).value_or(0));
}

Suspects::Access Suspects::access_of(ConnectionId connection, bool suspect_waits) {
  const auto found = all_.empty() ? by_connection_.end() : by_connection_.find(connection);
  if (found == by_connection_.end()) return Access::all;
  const Held& held = found->second;
  if (has_trial(held) && !isolates(held)) {
    wake_ms_ = std::min(wake_ms_, held.trial_ends_ms);
    return Access::others;
  }
  if (is_idle(held)) return Access::all;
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
    if (count > 0 && has_trial(held->second)) continue;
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
  held.is_alone = ++held.deliveries == 1 && contains(message);
  if (!joins_round) {
    held.idle_ms = queue_.now_ms() + kIsolationMs;
    if (!held.round.empty()) held.round = {};
  }
  if (contains(message)) {
    if (!joins_round)
      held.room = std::exchange(next_round_size_, std::min(2 * next_round_size_, kRoundSizeMax));
    if (held.suspects_since_ms == 0) held.suspects_since_ms = queue_.now_ms();
    held.was_hung = consumers_.is_hung(consumer);
    --held.room;
    held.round.set(message);
    LossRecord record = record_of(message);
    // Another message explains the crashes, so this one need not wait for a trial of its own.
    if (record.verdicts != verdicts_ && !record.is_implicated)
      record.points = std::min<uint64_t>(record.points, LossRecord::kCrashPoints);
    record.verdicts = verdicts_;
    losses_.set(message, std::bit_cast<uint64_t>(record));
    if (record.is_prime()) {
      held.room = 0;
      held.rivals += record.is_rival();
      held.on_trial = message;
      held.trial_ends_ms = queue_.now_ms() + record.trial_ms();
    }
  }
  if (consumer == ConsumerId{}) {
    gets_[message] = connection;
  } else {
    Holder& holder = by_consumer_[consumer];
    holder = {connection, holder.deliveries + 1, consumers_.serial_of(consumer)};
  }
}

void Suspects::count_handed_out(const Consumer& to, uint64_t count) {
  const ConnectionId connection = to.request.from.connection;
  Held& held = by_connection_[connection];
  held.deliveries += count;
  held.is_alone = false;
  held.idle_ms = queue_.now_ms() + kIsolationMs;
  Holder& holder = by_consumer_[to.id()];
  holder = {connection, holder.deliveries + count, to.serial};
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
  uint64_t serial = UINT64_MAX;
  if (const auto get = gets_.extract(message)) {
    connection = get.mapped();
  } else if (const auto holder = by_consumer_.find(consumer); holder != by_consumer_.end()) {
    connection = holder->second.connection;
    serial = holder->second.serial;
    if (--holder->second.deliveries == 0) by_consumer_.erase(holder);
  }
  const LossRecord before = has_losses() ? record_of(message) : LossRecord();
  if (ending.by_consumer) forget(message);
  if (!connection)
    return ending.lost ? note_loss(message, {}, serial, ending.orderly) : Blame::none;
  Held& held = by_connection_[*connection];
  Blame blame = ending.lost ? note_loss(message, held, serial, ending.orderly) : Blame::none;
  if (ending.lost && held.deliveries == 1) blame = std::max(blame, Blame::possible);
  // The trial goes on after a loss, and so explains that of the connection's other deliveries.
  if (before.is_prime() && !ending.lost) {
    held.rivals -= before.is_rival() && held.rivals > 0;
    if (held.on_trial == message) held.trial_ends_ms = 0;
  }
  if (held.round.find(message)) {
    held.round.erase(message);
    held.room = 0;
    if (held.round.empty()) held.idle_ms = 0;  // What else it holds is older than the round.
  }
  if (--held.deliveries == 0) by_connection_.erase(*connection);
  return blame;
}

Suspects::Blame Suspects::note_loss(uint64_t message, const Held& held, uint64_t serial,
                                    bool orderly) {
  LossRecord record = record_of(message);
  const bool is_tried = has_trial(held) && held.on_trial == message;
  // A rolling deployment may pass a message from one old worker to the next, and counts once.
  const bool counts = !orderly || serial > record.consumers;
  const bool has_rival = held.rivals > uint64_t{record.is_rival()};
  const bool is_guilty =
      record.is_prime() && !has_rival && !held.was_hung && (orderly ? counts : is_tried);
  const bool alone = held.is_alone && !held.was_hung;
  // A worker that stops at once for this message alone is hardly being deployed.
  const bool is_quick = orderly && alone && isolates(held);
  const bool has_outlasted = record.is_prime() && has_trial(held) && !is_tried;
  const uint64_t held_ms = queue_.now_ms() - held.suspects_since_ms;
  if (record.is_suspect() && held.suspects_since_ms != 0 &&
      (!orderly || held_ms <= kTimedStopMsMax))
    record.note_time(has_outlasted ? 4 * held_ms : held_ms);
  record.outlasted += has_outlasted && record.is_rival();
  if (!is_quick) record.quick_stops = 0;
  if (counts) {
    record.points = std::min(record.points + (orderly ? 1 : LossRecord::kCrashPoints),
                             LossRecord::kPrimePoints);
    record.quick_stops += is_quick && record.quick_stops < LossRecord::kQuickStopsMax;
    record.consumers = consumers_.added_count();
  }
  const bool is_blamed = is_guilty || (alone && !orderly) ||
                         (is_quick && record.quick_stops == LossRecord::kQuickStopsMax);
  record.is_implicated |= is_blamed || (has_trial(held) && !has_outlasted);
  verdicts_ += is_blamed;
  losses_.set(message, std::bit_cast<uint64_t>(record));
  if (!record.is_suspect()) {
    all_.erase(message);
    return Blame::none;
  }
  all_.set(message);
  next_round_size_ = 1;
  if (is_blamed) return Blame::certain;
  return is_quick ? Blame::likely : Blame::none;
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
    const Position position = position_of_message(message);
    const Lane* lane = lanes.find_live(lane_of_message(message), position);
    if (!lane || lane->log->state_of(position) == RecordState::ended) forget(message);
  });
}

}  // namespace tarry
