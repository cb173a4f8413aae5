// Job ids (job-spec 9 to 19). The ledger knows only the period in which a request has reached its
// queue. What may have happened excuses a missing message, and what must have happened is demanded.
#include <algorithm>

#include "sim/mix/ledger.h"

namespace tarry::sim::mix {

Moment Ledger::moment() { return {++ticks_, rounds_, now_ms(), life_}; }

void Ledger::ids_requested(size_t queue) {
  auto& all = id_settings_[queue];
  const IdPlan& ids = plan_.queues[queue].ids;
  if (!all.empty() && all.back().second == ids) return;
  if (!all.empty()) report_.count("changes of id settings");
  all.emplace_back(Period{moment()}, ids);
}

void Ledger::ids_in_effect(size_t queue) {
  auto& all = id_settings_[queue];
  for (size_t i = 0; i + 1 < all.size(); ++i) end(all[i].first);
}

template <class Test>
bool Ledger::any_setting(size_t queue, const Period& period, Test test) const {
  return std::ranges::any_of(id_settings_[queue], [&](const auto& entry) {
    return entry.first.overlaps(period) && test(entry.second);
  });
}

/// Returns settings without ids if they may have changed in the period.
IdPlan Ledger::sure_setting(size_t queue, const Period& period) const {
  std::optional<IdPlan> only;
  const bool several = any_setting(
      queue, period, [&](const IdPlan& ids) { return std::exchange(only, ids).has_value(); });
  return several ? IdPlan{} : only.value_or(IdPlan{});
}

// -- What may have happened

bool Ledger::precedes(const Request& a, const Request& b) const {
  const bool in_line = a.way == Way::direct || (a.way == Way::fed && a.period.from.life == life_);
  return a.period.until < b.period.from ||
         (in_line && a.way == b.way && a.client == b.client && a.period.from < b.period.from);
}

/// A policy's TTL or length limit may end a message before a request reaches it (job-spec 24), but
/// not one that was sent after the policy was lifted (retry-spec 26).
bool Ledger::may_have_met_policy(const Copy& copy) const {
  const QueuePlan& queue = plan_.queues[copy.arrival.queue];
  return queue.has_had_policy && copy.arrival.period.from.ms <= queue.policy_lifted_ms;
}

bool Ledger::may_have_died(const Copy& copy) const {
  constexpr uint64_t kDefaultLimit = 20;
  const size_t index = copy.arrival.queue;
  const QueuePlan& queue = plan_.queues[index];
  return copy.rejected || doubts_.contains({Doubt::deaths, index, std::nullopt}) ||
         may_have_met_policy(copy) ||
         (queue.ttl_ms > 0 && copy.arrival.period.from.ms + queue.ttl_ms <= now_ms()) ||
         (queue.max_length > 0 && queue.overflow != "reject-publish") ||
         copy.attempts + departures_[index] - copy.departures_before >=
             (queue.limit > 0 ? queue.limit : kDefaultLimit);
}

/// Returns the last moment at which a redrive may have brought the copy back.
Moment Ledger::redriven_until(const Copy& copy) const {
  const bool runs = doubts_.contains({Doubt::redrives, copy.arrival.queue, std::nullopt});
  return runs && may_have_died(copy) ? kNotYet : copy.redriven;
}

bool Ledger::came_before(const Copy& copy, const Request& request) const {
  return precedes(copy.arrival, request) && redriven_until(copy) < request.period.from;
}

bool Ledger::may_meet(const Request& request, const Copy& copy) const {
  return &request != &copy.arrival && !precedes(request, copy.arrival) &&
         (request.period.from.round <= copy.ended.round + kRoundsUnderWay ||
          copy.ended < redriven_until(copy));
}

bool Ledger::may_aim_at(const Request& request, const Copy& copy) const {
  return request.queue == copy.arrival.queue && request.way != Way::moved && !request.refused &&
         request.outranks(copy.arrival) &&
         any_setting(request.queue, request.period, [&](const IdPlan& ids) {
           return request.shares_id(copy.arrival, ids) && (request.cancels || !ids.keeps_first);
         });
}

bool Ledger::may_withdraw(const Request& request, const Copy& copy) const {
  return copy.live_round <= request.period.until.round + kRoundsUnderWay &&
         may_aim_at(request, copy) && may_meet(request, copy);
}

bool Ledger::may_be_superseded(const CopyId& id) const {
  const Copy& copy = copies_.at(id);
  const auto may_supersede = [&](const Request& request) {
    return &request != &copy.arrival && !precedes(request, copy.arrival) &&
           may_aim_at(request, copy);
  };
  return std::ranges::any_of(cancels_, may_supersede) ||
         std::ranges::any_of(copies_of(id.first), [&](const auto& other) {
           return may_supersede(other.second.arrival);
         });
}

bool Ledger::may_be_duplicate(const Copy& copy, const Copy& first) const {
  const Request& request = copy.arrival;
  if (&copy == &first || request.way == Way::moved ||
      (request.persistent && !may_be_persistent(first)))
    return false;
  // A feed sends a copy again that a crash has taken.
  if (copy.seen_in_life && (request.way == Way::direct || copy.seen_in_life == life_)) return false;
  return any_setting(request.queue, request.period, [&](const IdPlan& ids) {
    if (!ids.keeps_first || !request.shares_id(first.arrival, ids)) return false;
    const uint64_t began_ms = std::max(first.arrival.refused ? 0 : first.arrival.period.until.ms,
                                       redriven_until(first).ms);
    return may_meet(request, first) || (ids.window_ms > 0 && !precedes(request, first.arrival) &&
                                        request.period.from.ms <= began_ms + ids.window_ms + 1);
  });
}

bool Ledger::may_be_cancelled(const Copy& copy) const {
  return std::ranges::any_of(cancels_,
                             [&](const Request& cancel) { return may_withdraw(cancel, copy); });
}

bool Ledger::may_be_displaced(const Copy& copy) const {
  return plan_.job_ids > 0 &&
         (may_be_cancelled(copy) ||
          std::ranges::any_of(copies_of(copy.arrival.queue), [&](const auto& other) {
            return may_withdraw(other.second.arrival, copy) || may_be_duplicate(copy, other.second);
          }));
}

/// Two missing messages must not excuse each other (job-spec 12), so each chain of replacements
/// has to end in a message whose fate is known.
void Ledger::account_for_withdrawals() {
  for (bool more = plan_.job_ids > 0; std::exchange(more, false);) {
    for (auto it = copies_.rbegin(); it != copies_.rend(); ++it) {
      Copy& copy = it->second;
      if (!copy.accounted && is_excused(copy, false)) more = copy.accounted = true;
    }
  }
}

bool Ledger::is_excused(const Copy& copy, bool also_as_duplicate) const {
  return may_be_cancelled(copy) ||
         std::ranges::any_of(copies_of(copy.arrival.queue), [&](const auto& entry) {
           const Copy& other = entry.second;
           return other.accounted && (may_withdraw(other.arrival, copy) ||
                                      (also_as_duplicate && may_be_duplicate(copy, other)));
         });
}

// -- What must have happened

bool Ledger::must_meet(const Request& request, const CopyId& id) const {
  const Copy& copy = copies_.at(id);
  return copy.state == State::present && came_before(copy, request) && !may_have_died(copy) &&
         !doubts(Doubt::presence, id) && !may_be_displaced(copy);
}

void Ledger::withdraw(const Request& request, const IdPlan& ids) {
  for (auto& [id, copy] : copies_) {
    if (!request.shares_id(copy.arrival, ids) || (!request.persistent && may_be_persistent(copy)) ||
        !came_before(copy, request) || copy.withdrawn_for_good)
      continue;
    if (request.persistent && copy.attempts > 0 && copy.given_up &&
        redriven_until(copy) < *copy.given_up && *copy.given_up < request.period.from) {
      copy.superseded = moment();
      report_.count("failed jobs that were superseded");
    }
    copy.withdrawn = moment();
    copy.withdrawn_for_good = !may_have_died(copy);
    copy.ended = std::min(copy.ended, copy.withdrawn);
    if (copy.state == State::present) report_.count("withdrawals that were demanded");
  }
}

void Ledger::publish_answered(const CopyId& id, Answer answer) {
  Copy& copy = copies_.at(id);
  Request& request = copy.arrival;
  if (request.way != Way::direct) return;
  end(request.period);
  request.confirmed = answer == Answer::confirmed;
  request.refused = !request.confirmed && answer != Answer::failed;
  request.failed = answer == Answer::failed;
  const IdPlan ids = sure_setting(id.first, request.period);
  if (ids.source == IdSource::none || answer > Answer::refused) return;
  if (!ids.keeps_first) {
    if (request.confirmed) withdraw(request, ids);
    return;
  }
  for (const auto& [first_id, first] : copies_of(id.first)) {
    if (!request.shares_id(first.arrival, ids) || !first.arrival.outranks(request) ||
        !must_meet(request, first_id))
      continue;
    report_.count("duplicates that were demanded");
    if (copy.seen_in_life || request.refused)
      fault(id, "is not taken for a duplicate of " + std::to_string(first_id.second));
    change(copy, State::gone);
    copy.durable = true;
    if (request.persistent && !has_had_disk_trouble_) owed_duplicates_.insert(id);
    return;
  }
}

uint64_t Ledger::cancel_sent(size_t queue, uint64_t job, uint64_t client) {
  cancels_.push_back({.queue = queue,
                      .client = client,
                      .ids = {0, job, job},
                      .period = {moment()},
                      .cancels = true});
  report_.count("cancels");
  return cancels_.size() - 1;
}

bool Ledger::may_refuse_cancel(uint64_t number) const {
  const Request& cancel = cancels_.at(number);
  return any_setting(cancel.queue, cancel.period,
                     [](const IdPlan& ids) { return ids.source == IdSource::none; });
}

void Ledger::cancel_answered(uint64_t number, Answer answer, std::optional<bool> returned) {
  Request& cancel = cancels_.at(number);
  end(cancel.period);
  if (answer == Answer::refused && !may_refuse_cancel(number))
    report_.fault("the cancel " + std::to_string(number) + " is refused");
  if (answer == Answer::failed) return;
  cancel.refused = true;  // check_return() asks what was live without it.
  if (answer != Answer::confirmed) return;
  const IdPlan ids = sure_setting(cancel.queue, cancel.period);
  if (returned && ids.source != IdSource::none) check_return(cancel, ids, *returned);
  cancel.refused = false;
  withdraw(cancel, ids);
}

void Ledger::check_return(const Request& cancel, const IdPlan& ids, bool returned) {
  report_.count(returned ? "mandatory cancels that missed" : "mandatory cancels that hit");
  bool may_find = false, must_find = false, may_be_held = false;
  for (const auto& [id, copy] : copies_of(cancel.queue)) {
    if (!cancel.shares_id(copy.arrival, ids) || !may_meet(cancel, copy)) continue;
    may_find = true;
    may_be_held |= copy.due_ms <= now_ms() || doubts(Doubt::due_times, id);
    if (!must_meet(cancel, id)) continue;
    must_find = true;
    if (!returned && copy.held && !may_be_overdue(*copy.held))
      fault(id, "is with a worker, but its cancel is not returned");
  }
  if (returned ? must_find && !may_be_held : !may_find)
    report_.fault(returned ? "a cancel is returned that has hit" : "a cancel hits nothing");
}

/// The copy has been live at most kRoundsUnderWay before `round`.
void Ledger::seen_live(const CopyId& id, uint64_t round) {
  Copy& copy = copies_.at(id);
  if (round > copy.withdrawn.round + kRoundsUnderWay &&
      (copy.withdrawn_for_good || redriven_until(copy) < copy.withdrawn))
    fault(id, "is back after its withdrawal");
  // A crash or a change of the ids may have made the queue forget it.
  if (copy.superseded && copy.arrival.period.from.life == life_ &&
      sure_setting(id.first, {copy.arrival.period.from}).source != IdSource::none)
    fault(id, "is retried although it was cancelled or replaced");
  copy.live_round = std::max(copy.live_round, round);
}

void Ledger::seen_stored(const CopyId& id) {
  Copy& copy = copies_.at(id);
  end(copy.arrival.period);
  copy.seen_in_life = life_;
}

/// Returns true if the queue has surely stored the copy as a publish.
bool Ledger::was_taken(const Copy& copy) const {
  const Request& request = copy.arrival;
  if (request.confirmed) {
    return copy.seen_in_life ||
           std::ranges::none_of(copies_of(request.queue), [&](const auto& other) {
             return may_be_duplicate(copy, other.second);
           });
  }
  return copy.seen_in_life && request.way != Way::moved &&
         plan_.queues[request.queue].overflow != "reject-publish-dlx";
}

/// Looks for two publishes with one id that the queue has both stored.
void Ledger::check_pairs(size_t queue, const Places& places) {
  const auto has_stayed = [&](const CopyId& id, const Copy& copy) {
    const auto place = places.find(id);
    return place != places.end() && place->second && is_queued(id, *place->second) &&
           redriven_until(copy) < copy.arrival.period.from;
  };
  std::vector<std::pair<CopyId, const Copy&>> taken;
  for (const auto& [id, copy] : copies_of(queue)) {
    if (was_taken(copy)) taken.emplace_back(id, copy);
  }
  for (const auto& [id, copy] : taken) {
    for (const auto& [first_id, first] : taken) {
      if (first_id == id) break;
      const Request &a = first.arrival, &b = copy.arrival;
      if (a.persistent != b.persistent) continue;
      const Period both{a.period.from, std::max(a.period.until, b.period.until)};
      const IdPlan ids = sure_setting(queue, both);
      if (!a.shares_id(b, ids)) continue;
      // On a failing disk, a nack may mean that it has not replaced the other (job-spec 19).
      if (b.failed && !ids.keeps_first) continue;
      if (both.from.life == life_ && has_stayed(id, copy) && has_stayed(first_id, first))
        return fault(id, "is live together with " + std::to_string(first_id.second));
      const bool remembered =
          both.from.life == both.until.life ||
          (a.persistent && (a.confirmed || first.seen_in_life == copy.seen_in_life));
      const auto alarm = alarms_.lower_bound(both.from);
      if (remembered && both.until.ms < both.from.ms + ids.window_ms &&
          (alarm == alarms_.end() || both.until < *alarm))
        return fault(id, "is stored in the window of " + std::to_string(first_id.second));
    }
  }
}

void Ledger::check_counts(size_t queue, const std::vector<FoundMessage>& listed,
                          const QueueNumbers& numbers) {
  const std::string& name = plan_.queues[queue].name;
  const auto compare = [&](const char* what, uint64_t count, uint64_t least, uint64_t most) {
    if (count >= least && count <= most) return;
    report_.fault(name + " counts " + std::to_string(count) + " as " + what + " instead of " +
                  std::to_string(least) + " to " + std::to_string(most));
  };
  std::map<MessageState, uint64_t> in;
  for (const FoundMessage& found : listed) in[state_of(found)] += found.stored_in == name ? 1 : 0;
  const uint64_t ready = in[MessageState::ready];
  const uint64_t planned = in[MessageState::planned], delayed = planned + in[MessageState::waiting];
  compare("ready", numbers[Figure::ready], ready, ready);
  compare("planned", numbers[Figure::planned], planned, planned);
  compare("delayed", numbers[Figure::delayed], delayed, delayed);
  uint64_t least = 0, most = 0, held = 0, surely_held = 0;
  for (const auto& [id, copy] : copies_of(queue)) {
    least += copy.displaced && copy.arrival.period.from.life == life_ ? 1 : 0;
    most += may_be_displaced(copy) ? 1 : 0;
    held += copy.held ? 1 : 0;
    surely_held += copy.held && !may_be_overdue(*copy.held) ? 1 : 0;
  }
  compare("unacknowledged", numbers[Figure::unacked], surely_held, held);
  compare(
      "replaced, cancelled or duplicate",
      numbers[Figure::replaced] + numbers[Figure::cancelled] + numbers[Figure::duplicates_dropped],
      least, most);
}

/// The operator never names a duplicate, so each stays in the trash.
void Ledger::check_duplicates(std::vector<FoundMessage>& listed) {
  std::set<CopyId> kept;
  std::erase_if(listed, [&](const FoundMessage& found) {
    if (found.reason == "duplicate") kept.insert(copy_of(found));
    return found.reason == "duplicate";
  });
  for (const CopyId& id : kept) {
    const Request& request = copies_.at(id).arrival;
    if (!any_setting(id.first, {request.period.from},
                     [](const IdPlan& ids) { return ids.keeps_first; }))
      fault(id, "is in the trash as a duplicate, but its queue has none");
  }
  for (const CopyId& id : owed_duplicates_) {
    report_.count("duplicates that were owed to the trash");
    if (!kept.contains(id)) fault(id, "is a confirmed duplicate, but not in the trash");
  }
}

void Ledger::end_requests() {
  for (Request& cancel : cancels_) end(cancel.period);
  for (auto& [id, copy] : copies_) {
    if (copy.arrival.way == Way::direct) end(copy.arrival.period);
  }
  rounds_ += kRoundsUnderWay + 1;
}

}  // namespace tarry::sim::mix
