#include <algorithm>

#include "sim/mix/ledger.h"

namespace tarry::sim::mix {
namespace {

std::string place_of(const FoundMessage* found) {
  if (!found) return "in the stream";
  return std::string(message_state_name(found->state)) + " in " + found->stored_in;
}

bool is_given_up(const FoundMessage& found) {
  return found.state == MessageState::dropped || found.stored_in.ends_with(".dead");
}

}  // namespace

CopyId copy_of(const FoundMessage& found) {
  return {std::stoul(found.stored_in.substr(1)), std::stoul(found.body)};
}

bool Ledger::is_healthy(const CopyId& id, const Copy& copy) const {
  const QueuePlan& queue = plan_.queues[id.first];
  const Message& message = message_of(id);
  return !plan_.failing_keys.contains(message.key) && !queue.pauses(message.key, watch_began_ms_) &&
         (!queue.due_times || message.due_ms <= watch_began_ms_) &&
         (!copy.held || queue.deadline_ms > 0);
}

bool Ledger::may_be_owed_something() const {
  return !unread_.empty() || std::ranges::any_of(copies_, [this](const auto& entry) {
    return entry.second.state != State::gone && is_healthy(entry.first, entry.second);
  });
}

void Ledger::check_census(const std::vector<FoundMessage>& listed) {
  if (!unread_.empty())
    report_.fault("the stream's reader does not get " + std::to_string(*unread_.begin()));
  Places places;
  for (const FoundMessage& found : listed) {
    const CopyId id = copy_of(found);
    if (report_.verbose()) report_.trace(std::to_string(id.second) + " is " + place_of(&found));
    if (found.state == MessageState::dropped) report_.count("messages in the trash");
    if (!copies_.contains(id) || copies_[id].state == State::gone)
      return fault(id, "must not exist, but is " + place_of(&found));
    if (!places.emplace(id, &found).second)
      return fault(id, "is " + place_of(places[id]) + " and " + place_of(&found));
  }
  for (auto& [id, copy] : copies_) {
    if (places.contains(id)) {
      change(copy, State::present);
      copy.arrived = true;
    } else if (copy.state != State::present) {
      if (copy.arrived) change(copy, State::gone);
    } else if (copy.arrived || !plan_.queues[id.first].fed) {
      fault(id, "is lost");
    } else {
      places[id] = nullptr;
    }
  }
  check_progress(places);
}

void Ledger::check_progress(const Places& places) {
  std::vector<uint64_t> lengths(plan_.queues.size());
  std::set<std::pair<size_t, uint64_t>> blocked_groups;
  for (const auto& [id, found] : places) {
    const QueuePlan& queue = plan_.queues[id.first];
    if (!found) continue;
    // What has stood in the way until a moment ago is still an excuse.
    const bool just_expired =
        found->reason == "expired" && found->published_ms + kHeldLetterPauseMs > now_ms();
    if (is_given_up(*found) ? !just_expired : found->stored_in != queue.name) continue;
    ++lengths[id.first];
    const Copy& copy = copies_[id];
    if ((is_healthy(id, copy) && !found->halted) || message_of(id).key == 0) continue;
    if (queue.flow.ordered || (queue.flow.group_limit > 0 && copy.held))
      blocked_groups.emplace(id.first, message_of(id).key);
  }
  for (const auto& [id, found] : places) {
    const QueuePlan& queue = plan_.queues[id.first];
    if (found && is_given_up(*found)) continue;
    const bool needs_room = !found || found->stored_in != queue.name ||
                            (is_in_companion(found->state) && !queue.flow.grouped);
    if (!is_healthy(id, copies_[id]) || (found && found->halted) ||
        blocked_groups.contains({id.first, message_of(id).key}) ||
        (needs_room && queue.max_length > 0 && lengths[id.first] >= queue.max_length)) {
      report_.count("messages that were held up for a reason");
      continue;
    }
    return fault(id, "stays " + place_of(found) + " for " +
                         std::to_string(now_ms() - progress_ms_) + " ms while a worker is free");
  }
}

}  // namespace tarry::sim::mix
