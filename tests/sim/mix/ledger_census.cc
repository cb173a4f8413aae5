#include <algorithm>

#include "sim/mix/ledger.h"

namespace tarry::sim::mix {
namespace {

std::string place_of(const FoundMessage* found) {
  if (!found) return "in the stream";
  return std::string(message_state_name(found->state)) + " in " + found->stored_in;
}

bool is_given_up(const FoundMessage& found) {
  return found.state == MessageState::dropped || found.state == MessageState::discarded ||
         found.stored_in.ends_with(".dead");
}

}  // namespace

CopyId copy_of(const FoundMessage& found) {
  return {std::stoul(found.stored_in.substr(1)), std::stoul(found.body)};
}

MessageState state_of(const FoundMessage& found) {
  if (found.state != MessageState::dead) return found.state;
  return found.holder ? MessageState::unacked : MessageState::ready;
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

bool Ledger::is_queued(const CopyId& id, const FoundMessage& found) const {
  return found.stored_in == plan_.queues[id.first].name && !is_given_up(found) &&
         state_of(found) != MessageState::unacked && found.state != MessageState::moving;
}

/// Only a message that can have been in two crashes may wait that long.
bool Ledger::is_set_aside(const CopyId& id, const FoundMessage* found) const {
  return found && plan_.has(Feature::suspects) && is_in_companion(found->state) &&
         !found->planned && found->due_ms > found->rejected_ms + kShortAsideMs &&
         departures_[id.first] >= copies_.at(id).departures_before + 2;
}

void Ledger::note_listed(const CopyId& id, const FoundMessage& found) {
  Copy& copy = copies_.at(id);
  change(copy, State::present);
  copy.arrived = copy.accounted = true;
  if (copy.withdrawn_for_good && !(copy.held && state_of(found) == MessageState::unacked))
    fault(id, "was withdrawn, but is " + place_of(&found));
  if (!found.stored_in.ends_with(".wait")) seen_stored(id);
  if (is_queued(id, found)) seen_live(id, rounds_);
}

void Ledger::check_census(const std::vector<FoundMessage>& listed) {
  if (!unread_.empty())
    report_.fault("the stream's reader does not get " + std::to_string(*unread_.begin()));
  Places places;
  for (const FoundMessage& found : listed) {
    const CopyId id = copy_of(found);
    if (report_.verbose()) report_.trace(std::to_string(id.second) + " is " + place_of(&found));
    if (found.state == MessageState::dropped) report_.count("messages in the trash");
    if (found.state == MessageState::discarded) report_.count("discarded messages");
    if (!copies_.contains(id) || copies_[id].state == State::gone)
      return fault(id, "must not exist, but is " + place_of(&found));
    if (!places.emplace(id, &found).second)
      return fault(id, "is " + place_of(places[id]) + " and " + place_of(&found));
    note_listed(id, found);
  }
  account_for_withdrawals();
  for (auto& [id, copy] : copies_) {
    if (places.contains(id)) continue;
    if (copy.state != State::present) {
      if (copy.arrived) change(copy, State::gone);
    } else if (is_excused(copy, true)) {
      copy.displaced = copy.arrived;
      change(copy, copy.arrived ? State::gone : State::unknown);
    } else if (copy.arrived || !plan_.queues[id.first].fed) {
      fault(id, "is lost");
    } else {
      places[id] = nullptr;
    }
  }
  for (auto& [id, copy] : copies_) {
    const auto place = places.find(id);
    const bool dead = place != places.end() && place->second && is_given_up(*place->second);
    if (dead) copy.given_up = moment();
    if (!dead && copy.state != State::gone) continue;
    copy.ended = copy.ended < copy.redriven ? moment() : std::min(copy.ended, moment());
  }
  rounds_ += kRoundsUnderWay + 1;
  for (size_t i = 0; plan_.job_ids > 0 && i < plan_.queues.size(); ++i) check_pairs(i, places);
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
    const bool may_go = is_healthy(id, copy) && !found->halted && !is_set_aside(id, found);
    if (may_go || message_of(id).key == 0) continue;
    if (queue.flow.ordered || (queue.flow.group_limit > 0 && copy.held))
      blocked_groups.emplace(id.first, message_of(id).key);
  }
  for (const auto& [id, found] : places) {
    const QueuePlan& queue = plan_.queues[id.first];
    if (found && is_given_up(*found)) continue;
    // One that has only just found room has to wait for the next probe of an open breaker.
    const bool just_entered =
        found && queue.flow.breaker_failures > 0 && found->published_ms + kDelayMaxMs > now_ms();
    const bool needs_room = !found || just_entered || found->stored_in != queue.name ||
                            (is_in_companion(found->state) && !queue.flow.grouped);
    if (!is_healthy(id, copies_[id]) || (found && found->halted) || is_set_aside(id, found) ||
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
