#include "queue/ids/holders.h"

#include <algorithm>

#include "queue/index/message_cells.h"

namespace tarry {

HeldMessages Holders::held_by(ConnectionId connection) const {
  if (connection == ConnectionId{}) return {};
  HeldMessages held = consumers_.held_by(connection);
  for (const auto& [message, tag] : overdue_) {
    if (tag.connection == connection) held.blocks[message / 64] |= uint64_t{1} << message % 64;
  }
  return held;
}

std::vector<ConnectionId> Holders::holders_of(uint64_t message) const {
  std::vector<ConnectionId> found;
  for (auto [it, end] = overdue_.equal_range(message); it != end; ++it)
    found.push_back(it->second.connection);
  const Lane& lane = lanes_.at(lane_of_message(message));
  const Position position = position_of_message(message);
  if (lane.log->state_of(position) != RecordState::out) return found;
  // The broker itself has the connection 0, for example when it gets or publishes over HTTP.
  const auto holder = consumers_.holder_of(lane.number, position);
  if (holder && holder->connection != ConnectionId{}) found.push_back(holder->connection);
  return found;
}

bool Holders::holds(const Sender& sender, uint64_t message) const {
  if (sender.earlier) return sender.earlier->contains(message);
  return std::ranges::count(holders_of(message), sender.connection) > 0;
}

void Holders::note_overdue(const OwnWord& word) {
  overdue_.emplace(message_id(word.delivery.lane, word.delivery.run.first), word.tag);
}

void Holders::note_late_answer(const LateAnswer& answer) {
  if (answer.kind == LateAnswer::Kind::none) return;
  const auto [first, end] =
      overdue_.equal_range(message_id(answer.delivery.lane, answer.delivery.run.first));
  const auto found =
      std::find_if(first, end, [&](const auto& entry) { return entry.second == answer.tag; });
  if (found != end) overdue_.erase(found);
}

void Holders::note_withdrawal(uint64_t id, uint64_t message) {
  for (const ConnectionId holder : holders_of(message))
    withdrawn_.emplace(id, Withdrawn{message, holder});
  sweep_.run(withdrawn_, [this](const auto& entry) {
    return !holds({entry.second.holder}, entry.second.message);
  });
}

void Holders::note_last_word(uint64_t id, ConnectionId connection) {
  for (auto [it, end] = withdrawn_.equal_range(id); it != end; ++it)
    it->second.outdated = it->second.holder != connection;
}

bool Holders::is_outdated(uint64_t id, const Sender& sender) const {
  const auto [first, end] = withdrawn_.equal_range(id);
  return std::any_of(first, end, [&](const auto& entry) {
    const Withdrawn& one = entry.second;
    return one.outdated && one.holder == sender.connection && holds(sender, one.message);
  });
}

}  // namespace tarry
