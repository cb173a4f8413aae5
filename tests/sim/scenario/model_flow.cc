// These are the rules for groups, order, rates, probes and pauses (flow-spec).
#include <algorithm>
#include <sstream>
#include <tuple>

#include "sim/scenario/model.h"

namespace tarry::scenario {
namespace {

using enum Option;

constexpr int kDefaultProbeMaxMs = 10'000, kRateSlackMs = 10, kBurstMax = 3;

/// Applies a changed rate to a wait that has begun, or to the part of it that is left.
void change_rate(Gate& gate, int rate, int now) {
  if (rate == gate.rate) return;
  if (rate != kUnset && gate.rate == kUnset && gate.sent != 0) {
    gate.earliest = 0;  // an earlier rate may be remembered
    gate.latest = gate.sent + kBurstMax * kRates[rate].ms;
  } else if (rate != kUnset && gate.rate != kUnset) {
    const auto scaled = [&](int from, int until) {
      return from + std::max(until - from, 0) * kRates[rate].ms / kRates[gate.rate].ms;
    };
    const int early = gate.earliest - kRateSlackMs;
    gate.earliest = std::min(scaled(now, early), scaled(gate.sent, early)) - 1;
    gate.latest = std::max(scaled(now, gate.latest), scaled(gate.sent, gate.latest)) + 1;
  }
  gate.rate = rate;
}

/// See flow-spec 15.
Leave rate_leave(const Gate& gate, int at) {
  if (gate.rate == kUnset) return Leave::owed;
  const int ahead = at + (kRates[gate.rate].burst - 1) * kRates[gate.rate].ms;
  if (ahead >= gate.latest) return Leave::owed;
  return ahead + kRateSlackMs >= gate.earliest ? Leave::allowed : Leave::held;
}

/// A redrive that reads a message finds out that it was delivered before the restart (flow-spec 7).
bool is_found_old(const Copy& copy) { return copy.redelivered && copy.passed; }

}  // namespace

// -- Settings

/// See flow-spec 2.
bool Model::has_effect(Option option, const Step& flow, int queue, bool has_retries) const {
  if (option >= group_order && option <= group_rate && !flow.has(group_by)) return false;
  if (option == group_order) return flow[option] == kNoOrder || !declared(queue).has(priorities);
  return option < breaker || option > hold_max || (flow.has(breaker) && has_retries);
}

/// See flow-spec 3.
Step Model::merged_flow(int queue, const Step& overriding) const {
  Step flow = declared(queue);
  for (Option option : kFlowOptions) flow.set(option, overriding.get(option, flow[option]));
  return flow;
}

int Model::flow_setting(int queue, Option option, int key) const {
  if (!had_flow(queue)) return kUnset;
  const Step flow = merged_flow(queue, catalog_->steps[definition(queue).flow]);
  if (!has_effect(option, flow, queue, retries(queue))) return kUnset;
  if (option == group_order && flow[option] == kStrict && !retries(queue)) return kKeep;
  return catalog_->steps[definition(queue).exceptions[key]].get(option, flow[option]);
}

/// Returns true if a declaration or an override has a setting that would have no effect.
bool Model::breaks_prerequisites(const Step& step, bool has_retries) const {
  const Step flow = merged_flow(step.queue, step);
  return (step[group_order] == kStrict && !has_retries) ||
         std::any_of(kFlowOptions.begin(), kFlowOptions.end(), [&](Option option) {
           return step.has(option) && !has_effect(option, flow, step.queue, has_retries);
         });
}

bool Model::operate_flow(int number) {
  const Step& step = request(number).step;
  const int queue = step.queue, group = step.get(key, 1);
  Definition& changed = queues_[queue].definition;
  if (!exists(queue)) return answer(number, "404");
  if (step.action >= Action::set_group && !grouped(queue)) return answer(number, "400");
  promise(number, queue);
  if (step.action == Action::set_flow) {
    if (breaks_prerequisites(step, retries(queue))) return answer(number, "400");
    changed.flow = catalog_->steps.add(step);
    changed.had_flow |= step.has_flow();
  } else if (step.action == Action::pause || step.action == Action::resume) {
    changed.paused_until = step.has(ms) ? now() + step[ms] : kNever;
    if (step.action == Action::resume) changed.paused_until = 0;
  } else if (step.action == Action::set_group) {
    changed.exceptions[group] = catalog_->steps.add(step);
  } else if (step.action == Action::close_breakers) {
    for (int slot = 0; slot <= kWhole && had_flow(queue); ++slot) close_breaker(queue, slot);
  } else {
    std::array<int, 3> counts{};  // of the ready, unacknowledged and waiting messages
    for (Copy& copy : copies_) {
      if (!is_member(copy, queue, group) || moving(copy)) continue;
      const bool out = copy.place == Place::out || copy.place == Place::settling;
      ++counts[out ? 1 : copy.place == Place::ready ? 0 : 2];
      if (step.action != Action::purge_group || out) continue;
      note_sync(copy, true);
      copy.place = Place::gone;
    }
    if (step.action == Action::show_group && gate(queue, kWhole).sorting) {  // flow-spec 42
      std::istringstream seen(request(number).answer.value_or(""));
      seen.ignore(2);
      for (int& all : counts) {
        if (int sorted = 0; seen >> sorted) all = std::min(all, sorted);
      }
    }
    if (step.action == Action::show_group)
      return answer(number, ok(counts[0], counts[1]) + " " + std::to_string(counts[2]));
    int& scheduled = queues_[queue].counters.scheduled;  // as in purge_or_remove()
    scheduled = std::min(scheduled, round().counters[queue].scheduled);
    return answer(number, ok(counts[0] + counts[2]));
  }
  return answer(number, "ok");
}

// -- Groups

/// See flow-spec 5. All messages of a queue without groups have no key.
int Model::key_of(const Copy& copy) const {
  if (!grouped(copy.queue)) return 0;
  const int source = gate(copy.queue, kWhole).source;
  if (source == kByQueue) return kOnlyKey;
  return source == kByHeader ? message(copy).key : message(copy).route.back() - '0' + 1;
}

/// A message that an operator moves keeps its place, because it may come back.
bool Model::is_member(const Copy& copy, int queue, int slot) const {
  const bool may_return = moving(copy) && (copy.trip == Trip::redrive || copy.trip == Trip::forced);
  return copy.queue == queue && alive(copy) && (copy.place < Place::leaving || may_return) &&
         (slot == kWhole || key_of(copy) == slot);
}

bool Model::is_new(const Copy& copy) const {
  return copy.due == 0 && (!copy.redelivered || (!grouped(copy.queue) && !copy.taken));
}

/// Says what the breaker of a queue or a group allows (flow-spec 21 and 22).
Leave Model::probe_leave(int queue, int slot, int at) const {
  const Gate& own = gate(queue, slot);
  if (own.opened == 0) return Leave::owed;
  const int set = flow_setting(queue, probe_max), most = set == kUnset ? kDefaultProbeMaxMs : set;
  if (at >= own.probed + (own.probe_out ? most : std::min(own.pause, most))) return Leave::owed;
  bool has_new = false, has_newcomer = false;
  for (const Copy& copy : copies_) {
    if (!is_member(copy, queue, slot) || copy.place != Place::ready) continue;
    has_new |= is_new(copy);
    has_newcomer |= copy.turns[slot == kWhole] > 0;
  }
  const bool soon =
      (has_new && own.probe_was_old) || (has_newcomer && (!has_new || grouped(queue)));
  if (own.probe_out || !soon || at < own.probed + kFirstProbeMs) return Leave::held;
  // The group of that message may be held, so it need not supply the probe (flow-spec 23).
  const bool is_unsure = grouped(queue) || (has_new && own.probe_was_old == kPerhaps);
  return is_unsure ? Leave::allowed : Leave::owed;
}

/// Returns what one group would deliver in its turn.
Model::Offers Model::group_offers(int queue, int group, int at, Asked asked) const {
  const bool delivers = asked != Asked::line;
  const Gate &own = gate(queue, group), &whole = gate(queue, kWhole);
  const auto member = [&](const Copy& c) { return is_member(c, queue, group); };
  const auto ready = [&](const Copy& c) { return member(c) && c.place == Place::ready; };
  Leave leave = std::min(probe_leave(queue, group, at), rate_leave(own, at));
  int out = 0;
  for (const Copy& copy : copies_) {
    if (!member(copy)) continue;
    out += copy.delivered;
    // The group waits if the message that an operator has borrowed is its next one.
    if (grouped(queue) && is_borrowed(copy)) leave = std::min(leave, Leave::allowed);
  }
  const bool in_order = ordered(queue, group);
  const int most = in_order ? 1 : group == 0 ? kUnset : flow_setting(queue, group_limit, group);
  if (leave == Leave::held || (most != kUnset && out >= most) ||
      catalog_->steps[definition(queue).exceptions[group]].has(paused))
    return {};
  Offers offers;
  const auto offer_first = [&](const auto& wanted, const auto& place) {
    const std::vector<int> first = smallest(copies_, wanted, place);
    const bool all =
        std::all_of(first.begin(), first.end(), [&](int i) { return ready(copies_[i]); });
    for (int copy : first) {
      const auto same = [&](const Offer& offer) { return offer.copy == copy; };
      if (ready(copies_[copy]) && std::none_of(offers.begin(), offers.end(), same))
        offers.push_back({copy, all ? leave : Leave::allowed});
    }
  };
  if (in_order) {  // flow-spec 11
    offer_first(member, [](const Copy& c) { return std::tuple(c.order, c.rank, !c.leads); });
    return offers;
  }
  if (grouped(queue) && whole.sorting && whole.opened != 0 && delivers) {
    // A probe comes from the sorted part, which may end before the first new one (flow-spec 42).
    offer_first(ready, [](const Copy& c) { return std::tuple(-c.priority, c.order); });
    std::erase_if(offers, [&](Offer offer) { return is_new(copies_[offer.copy]); });
  }
  const size_t early = offers.size();
  if (const Gate& probing = group == 0 && delivers ? whole : own; probing.opened != 0) {
    const bool newest = probing.probes % 2 == 0 || (group == 0 && asked == Asked::early);
    const int sign = newest ? -1 : 1;  // flow-spec 23
    offer_first([&](const Copy& c) { return ready(c) && is_new(c); },
                [&](const Copy& c) { return std::tuple(-c.priority, sign * c.order); });
    const auto stays_new = [&](Offer o) { return !is_found_old(copies_[o.copy]); };
    if (std::any_of(offers.begin() + static_cast<ptrdiff_t>(early), offers.end(), stays_new))
      return offers;
    offer_first([&](const Copy& c) { return ready(c) && is_new(c) && !is_found_old(c); },
                [&](const Copy& c) { return std::tuple(-c.priority, sign * c.order); });
  }
  const bool streak = own.streak > 0 || (whole.streak > 0 && delivers);  // flow-spec 8 and 20
  for (int reading = 0; reading < (grouped(queue) ? 1 : kReadings); ++reading) {
    offer_first(ready, [&](const Copy& c) {
      const bool requeued = grouped(queue) ? c.redelivered : is_requeued(c, reading);
      const bool found_old = requeued && is_found_old(c);
      return position(c, requeued, streak && is_new(c) && !found_old);
    });
  }
  const bool probe = own.opened != 0 || (whole.opened != 0 && delivers);
  if (probe && std::ranges::any_of(offers, [&](Offer o) { return !is_new(copies_[o.copy]); }))
    offer_first(ready, [](const Copy&) { return 0; });  // The kinds of old messages take turns.
  return offers;
}

/// Returns the messages whose turn it may be (flow-spec 6, 7, 20 and 23).
Model::Offers Model::offers_in_turn(int queue, int at, Asked asked) const {
  const Gate& whole = gate(queue, kWhole);
  std::array<int, 2> owed{};  // has a bit for each group that is certainly in that line
  for (int group = 0; group < kWhole; ++group) {
    const Gate& own = gate(queue, group);
    if (own.line != kUnset && own.firm) owed[own.line] |= 1 << group;
  }
  const int first_line = whole.streak > 0 ? kNewLine : whole.line;
  Offers offers;
  for (int group = 0; group < kWhole; ++group) {
    for (const Offer& offer : group_offers(queue, group, at, asked)) {
      const int line = gate(queue, group).line;
      int before = gate(queue, group).behind;
      if (line == kNewLine && whole.opened != 0 &&
          (whole.probes % 2 == 0 || asked == Asked::early)) {
        before = 0;
        for (int other = 0; other < kWhole; ++other)
          before |= (gate(queue, other).behind >> group & 1) << other;
      }
      const bool waits =
          line != kUnset && ((before & owed[line]) != 0 ||
                             (first_line != kUnset && line != first_line && owed[first_line] != 0));
      if (!waits || at != now() || copies_[offer.copy].turns[1] > 0) offers.push_back(offer);
    }
  }
  return offers;
}

/// Untried groups and one get need not wait for the queue's next probe (flow-spec 22 and 23).
Model::Offers Model::early_offers(int queue, int at, bool by_get) const {
  const Gate& whole = gate(queue, kWhole);
  const bool takes_any = by_get && whole.is_pollers_turn && !whole.probe_out;
  // Such a get does not wait for the sorting or for a sync.
  const bool may_miss = by_get && grouped(queue) && (whole.sorting || at < whole.syncs_until);
  Offers found;
  const Offers in_turn = offers_in_turn(queue, at, Asked::early);
  for (Offer offer : in_turn) {
    const Copy& copy = copies_[offer.copy];
    // Of two messages that arrived together, the old one may be the first of its group (rule 11).
    const auto is_old_head = [&](Offer other) {
      return key_of(copies_[other.copy]) == key_of(copy) && !is_new(copies_[other.copy]);
    };
    if (!takes_any && ordered(queue, key_of(copy)) && std::ranges::any_of(in_turn, is_old_head))
      offer.leave = Leave::allowed;
    if (may_miss || (!takes_any && gate(queue, key_of(copy)).may_stand_aside))
      offer.leave = Leave::allowed;
    if (takes_any || is_untried(copy)) found.push_back(offer);
  }
  return found;
}

/// Returns the messages that the queue may give to an actor's connection at that time.
Model::Offers Model::offers(int queue, int actor, int at, bool by_get) const {
  Offers found;
  if (at < definition(queue).paused_until) return found;
  if (!had_flow(queue)) {
    for (int copy : heads(queue)) found.push_back({copy, Leave::owed});
    return found;
  }
  const Gate& whole = gate(queue, kWhole);
  Leave leave = rate_leave(whole, at);
  if (leave == Leave::held) return found;
  if (whole.workers[actor].may_rest) leave = Leave::allowed;  // flow-spec 49
  const Leave probe = probe_leave(queue, kWhole, at);
  if (probe != Leave::held) found = offers_in_turn(queue, at, Asked::next);
  for (Offer& offer : found) offer.leave = std::min(offer.leave, probe);
  if (probe != Leave::owed) found.append_range(early_offers(queue, at, by_get));
  for (Offer& offer : found) offer.leave = std::min(offer.leave, leave);
  return found;
}

/// Charges a delivery to the rates, the probes and the turns. `seen` says that it has arrived.
void Model::note_flow_delivery(Copy& copy, bool seen) {
  const int queue = copy.queue, group = key_of(copy);
  Gate& whole = gate(queue, kWhole);
  const Leave probe = probe_leave(queue, kWhole, now());
  const bool is_no_probe =
      probe != Leave::owed && is_untried(copy) &&
      ((probe == Leave::held && !gate(queue, group).may_stand_aside) || either());
  whole.is_pollers_turn = whole.opened != 0 && copy.consumer != 0;
  for (int slot : {group, kWhole}) {
    Gate& own = gate(queue, slot);
    if (own.rate != kUnset) {
      own.earliest = std::max(own.earliest, now()) + kRates[own.rate].ms;
      own.latest = std::max(own.latest, now()) + kRates[own.rate].ms;
      own.sent = now();
    }
    if (own.opened != 0 && (slot != kWhole || !is_no_probe)) note_probe(copy, slot);
  }
  if (!grouped(queue)) return;
  gate(queue, group).has_failed |= whole.opened != 0;
  // The other line is next, if it has to wait now.
  const int other_line = is_new(copy) ? kRetryLine : kNewLine;
  whole.line = kUnset;
  for (int other = 0; other < kWhole && whole.streak == 0; ++other) {
    if (gate(queue, other).firm && gate(queue, other).line == other_line) whole.line = other_line;
  }
  stand_in(queue, group, kUnset);
  gate(queue, group).may_stand_aside = 0;
  gate(queue, group).firm = !whole.sorting;
  if (!ordered(queue, group)) return;
  copy.leads = 1;
  if (!seen) return;
  // No crash brings back a message that has ended before this one (flow-spec 14).
  std::erase_if(unwritten_, [&](const Version& version) {
    const std::vector<Copy>& copies = catalog_->versions[version.copies];
    return std::any_of(copies.begin(), copies.end(), [&](const Copy& old) {
      return is_member(old, queue, group) && old.order < copy.order;
    });
  });
}

/// Puts a group at the back of a line, or takes it out of the lines.
void Model::stand_in(int queue, int group, int line) {
  Gate& own = gate(queue, group);
  own.line = line;
  own.behind = 0;
  for (int other = 0; other < kWhole; ++other) {
    Gate& theirs = gate(queue, other);
    theirs.behind &= ~(1 << group);
    if (other != group && theirs.firm && theirs.line == line) own.behind |= 1 << other;
  }
}

/// The group may have kept its place, or may have gone to the back.
void Model::doubt_place(int queue, int group) {
  stand_in(queue, group, gate(queue, group).line);
  gate(queue, group).firm = gate(queue, group).behind = 0;
}

/// A group may wait until the end or the raised counter of a message is durable (flow-spec 14).
void Model::note_sync(const Copy& copy, bool ends) {
  if (!grouped(copy.queue) || (ends && !ordered(copy.queue, key_of(copy)))) return;
  Gate& whole = gate(copy.queue, kWhole);
  whole.syncs_again |= ends && !copy.taken && now() < whole.syncs_until;
  whole.syncs_until = now() + kLazyWriteMs;
  if (!ends && counts(copy.queue))
    gate(copy.queue, key_of(copy)).syncs_until = now() + kLazyWriteMs;
  doubt_place(copy.queue, key_of(copy));
}

/// Brings the gates into line with the settings and the messages. Groups that join a line in one
/// round may do so in any order, so their places become firm only at its end.
void Model::update_gates(int queue, bool round_ends) {
  if (!had_flow(queue)) return;
  gates_.resize(size_t{kQueues} * (kWhole + 1));
  Gate& whole = gate(queue, kWhole);
  const int source = flow_setting(queue, group_by);
  const int order = std::max<int>(flow_setting(queue, group_order), kNoOrder);
  if (source != whole.source || (order == kNoOrder) != (whole.order == kNoOrder))
    forget_groups(queue);
  whole.source = source;
  whole.order = order;
  if (!std::exchange(whole.counted, counts(queue)) && whole.counted && !round().starts_broker) {
    for (const Copy& copy : copies_) {  // retry-spec 44
      if (is_in(copy, queue, Place::ready) && copy.counter > 0) note_sync(copy, false);
    }
  }
  whole.reorders |= source != kUnset;
  if (whole.trimmed && !exceeds_limit(queue)) whole.trimmed = 0;
  whole.isolates = flow_setting(queue, isolate) > 0;
  for (Copy& copy : copies_) {
    if (copy.queue == queue && !whole.isolates) copy.row = {};
  }
  for (const Consumer& consumer : consumers_)
    whole.workers[consumer.actor].is_known |= consumer.queue == queue;
  const int groups = group_count(queue);
  whole.groups_changed |= std::exchange(whole.groups, groups) != groups;
  const int keyless = keyless_count(queue);
  whole.groups_changed |= std::exchange(whole.keyless, keyless) != keyless;
  const bool has_breaker = flow_setting(queue, breaker) != kUnset;
  change_rate(whole, flow_setting(queue, rate), now());
  if (!has_breaker) forget_streak(queue, kWhole);
  for (int group = 0; group < kWhole && grouped(queue); ++group) {
    Gate& own = gate(queue, group);
    if (group != 0) change_rate(own, flow_setting(queue, group_rate, group), now());
    if (!has_breaker) end_streak(queue, group);
    if (std::any_of(copies_.begin(), copies_.end(),
                    [&](const Copy& c) { return is_borrowed(c) && is_member(c, queue, group); })) {
      doubt_place(queue, group);
      continue;
    }
    const Offers next = group_offers(queue, group, now(), Asked::line);
    // Messages that came in one round may be in any order, and the first of them decides the line
    // (flow-spec 7 and 11).
    const auto news = std::ranges::count_if(next, [&](Offer o) { return is_new(copies_[o.copy]); });
    int line = kUnset;
    if (!next.empty() && (news == 0 || news == std::ssize(next)))
      line = news == 0 ? kRetryLine : kNewLine;
    const auto may_probe = [&](const Copy& c) {  // flow-spec 23
      return is_member(c, queue, group) && c.place == Place::ready && is_new(c);
    };
    if (line != kUnset && whole.opened != 0 && !ordered(queue, group) &&
        std::ranges::any_of(copies_, may_probe))
      line = kNewLine;
    own.may_stand_aside |= whole.opened != 0 && own.has_failed;
    const bool aside = own.may_stand_aside && line == kNewLine;
    // A raised counter may be known to be durable only when the queue asks, at the group's turn.
    const bool syncs = now() < own.syncs_until ||
                       (line == kRetryLine && counts(queue) && copies_[next[0].copy].due == 0);
    const bool certain = line != kUnset && strongest(next) == Leave::owed && !syncs && !aside;
    if (own.line != kUnset && line != own.line) own.firm = 0;
    if (line != own.line) stand_in(queue, group, line);
    if ((!certain && own.firm) || syncs || aside) doubt_place(queue, group);
    own.firm = certain && (own.firm || round_ends);
  }
  if (round_ends) whole.sorting = whole.syncs_again = whole.trimmed = whole.groups_changed = 0;
}

/// After a purge, a start or a change of the grouping, the groups begin anew.
void Model::forget_groups(int queue) {
  for (int group = 0; group < kWhole; ++group) {
    end_streak(queue, group);
    gate(queue, group) = {};
  }
  for (Copy& copy : copies_) copy.leads &= copy.queue != queue;
  Gate& whole = gate(queue, kWhole);
  if (whole.opened == 0) end_streak(queue, kWhole);
  whole.evidence = whole.failed_messages = whole.groups_tolerance = 0;
  whole.line = kUnset;
  whole.sorting = 1;
}

bool Model::halts(int queue) const {
  return grouped(queue) && gate(queue, kWhole).order == kStrict;
}

/// Ends a message that a consumer has given up, or halts it (flow-spec 13). One that has a period
/// keeps it in case its limit is raised meanwhile.
void Model::give_up(Copy& copy, int reason) {
  if (!halts(copy.queue)) return kill(copy, reason);
  copy.place = Place::waiting;
  if (copy.due != kNever && reason != kMaxAge &&
      (is_under_way(Action::set_flow, copy.queue) ||
       (reason == kDeliveryLimit && copy.period != 0) ||
       (key_of(copy) == 0 && is_removal_under_way(copy.queue)))) {
    // It counts as waiting while the broker reads its key from the disk (flow-spec 13).
    copy.due = kNever;
    copy.reason = reason;
    return;
  }
  if (key_of(copy) == 0) return kill(copy, reason);
  copy.due = kHalted;
  copy.reason = copy.period = 0;  // A halt has no delay.
  copy.counter = copy.stored_counter = copy.last_shown + 1;  // even after a free return
}

FlowGauges Model::flow_gauges(int queue) const {
  FlowGauges gauges;
  gauges.paused = now() < definition(queue).paused_until;
  if (!had_flow(queue)) return gauges;
  gauges.breaker = gate(queue, kWhole).opened != 0;
  for (const Copy& copy : copies_)
    gauges.suspects += copy.row.crashes >= kSuspectCrashes && is_member(copy, queue, kWhole);
  gauges.resting = may_anybody_rest(queue) && round().gauges[queue].flow.resting;
  gauges.groups = group_count(queue);
  for (int group = 1; group < kWhole; ++group) {
    gauges.group_breakers += gate(queue, group).opened != 0;
    gauges.halted += std::any_of(copies_.begin(), copies_.end(), [&](const Copy& copy) {
      return copy.due == kHalted && is_member(copy, queue, group);
    });
  }
  return gauges;
}

}  // namespace tarry::scenario
