#include "queue/flow/suspects.h"

#include <utility>
#include <vector>

namespace tarry {

void Suspects::reset(bool isolate) {
  all_ = ready_ = {};
  by_connection_.clear();
  by_consumer_.clear();
  gets_.clear();
  for (const Consumer& consumer : consumers_.all()) {
    if (!isolate || consumer.outstanding == 0) continue;
    by_consumer_[consumer.id()] = {consumer.request.from.connection, consumer.outstanding};
    by_connection_[consumer.request.from.connection].deliveries += consumer.outstanding;
  }
}

Suspects::Access Suspects::access_of(ConnectionId connection, bool suspect_waits) {
  const auto held = by_connection_.find(connection);
  if (held == by_connection_.end()) return Access::all;
  if (held->second.suspect) return Access::none;
  if (!suspect_waits) return Access::others;
  if (!std::exchange(chosen_, true)) choose_connection_to_drain();
  return draining_ == connection ? Access::none : Access::others;
}

/// Among equals the choice stays, or they would take turns and none would run empty.
void Suspects::choose_connection_to_drain() {
  const std::optional<ConnectionId> before = std::exchange(draining_, std::nullopt);
  uint64_t fewest = UINT64_MAX;
  for (const Consumer& consumer : consumers_.all()) {
    const ConnectionId connection = consumer.request.from.connection;
    const auto held = by_connection_.find(connection);
    const uint64_t count = held == by_connection_.end() ? 0 : held->second.deliveries;
    if (!consumer.active || count > fewest || (count == fewest && before != connection)) continue;
    fewest = count;
    draining_ = connection;
  }
}

void Suspects::note_handed_out(uint64_t message, ConnectionId connection, ConsumerId consumer) {
  Held& held = by_connection_[connection];
  held = {held.deliveries + 1, contains(message)};
  if (held.suspect) ready_.erase(message);
  if (held.deliveries == 1) choose_again();
  if (consumer == ConsumerId{}) {
    gets_[message] = connection;
  } else {
    Holder& holder = by_consumer_[consumer];
    holder = {connection, holder.deliveries + 1};
  }
}

bool Suspects::note_settled(uint64_t message, ConsumerId consumer, const Ending& ending) {
  std::optional<ConnectionId> connection;
  if (const auto get = gets_.extract(message)) {
    connection = get.mapped();
  } else if (const auto holder = by_consumer_.find(consumer); holder != by_consumer_.end()) {
    connection = holder->second.connection;
    if (--holder->second.deliveries == 0) by_consumer_.erase(holder);
  }
  if (connection && --by_connection_[*connection].deliveries == 0)
    by_connection_.erase(*connection);
  if (ending.by_consumer && !all_.empty()) all_.erase(message);
  return ending.lost && all_.add(message);
}

void Suspects::follow(const Lane& lane, const Position& position) {
  const uint64_t message = message_id(lane.number, position);
  if (!contains(message)) return;
  if (lane.returns.find(DueReturns::kByPosition, position) || lane.find_requeued(position)) {
    ready_.add(message);
    return;
  }
  ready_.erase(message);
  if (lane.log->state_of(position) == RecordState::ended) all_.erase(message);
}

void Suspects::forget_purged(const Lanes& lanes) {
  ready_ = {};
  std::exchange(all_, {}).for_each([&](uint64_t message, char) {
    if (lanes.find_live(lane_of_message(message), position_of_message(message))) all_.add(message);
  });
}

}  // namespace tarry
