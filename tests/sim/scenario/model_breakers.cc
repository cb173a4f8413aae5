// These are the rules for the breakers of queues and groups (flow-spec 18 to 25).
#include <algorithm>

#include "sim/scenario/model.h"

namespace tarry::scenario {
namespace {

/// Returns a tolerance after a success that ends a streak (flow-spec 19).
int after_success(int tolerance, int streak, int breaker_failures) {
  return std::clamp(tolerance + std::min(breaker_failures - 1, 4) * streak - 1, 0, 35);
}

}  // namespace

bool Model::has_members(int queue, int slot) const {
  return std::any_of(copies_.begin(), copies_.end(),
                     [&](const Copy& copy) { return is_member(copy, queue, slot); });
}

int Model::group_count(int queue) const {
  int count = 0;
  for (int group = 1; group < kWhole && grouped(queue); ++group) count += has_members(queue, group);
  return count;
}

void Model::end_streak(int queue, int slot) {
  Gate& own = gate(queue, slot);
  if (own.failures == 0) return;
  own.streak = own.failures = own.failed_messages = own.evidence = 0;
  own.evident_groups = own.failed_groups = own.down_before = 0;
  own.opened = own.probed = own.probe_out = own.pause = own.probes = own.probe_was_old = 0;
  for (Copy& copy : copies_) {
    if (!is_member(copy, queue, slot)) continue;
    copy.failed &= ~breaker_bit(slot);
    copy.probe &= ~breaker_bit(slot);
    copy.turns[slot == kWhole] = 0;
    copy.is_evidence &= slot != kWhole;
  }
}

/// Closes it without a success.
void Model::close_breaker(int queue, int slot) {
  end_streak(queue, slot);
  if (slot == kWhole) gate(queue, slot).tolerance = 0;
}

bool Model::forget_streak(int queue, int slot) {
  gate(queue, slot).has_succeeded = 0;
  close_breaker(queue, slot);
  return true;
}

bool Model::forget_past(int queue, int group) {
  Gate& own = gate(queue, group);
  own.tolerance = own.has_failed = own.may_stand_aside = 0;
  return true;
}

/// See flow-spec 19 and 24.
void Model::offer_flow(int queue, Events& events) const {
  for (int slot = 0; slot <= kWhole && had_flow(queue); ++slot) {
    const Gate& own = gate(queue, slot);
    const bool has_streak = (slot == kWhole ? own.opened : own.failures + own.has_succeeded) != 0;
    if (!has_streak && (slot == kWhole || own.tolerance + own.has_failed == 0)) continue;
    const auto stays = [&](const Copy& copy) {
      return is_member(copy, queue, slot) && !moving(copy);
    };
    if (std::ranges::any_of(copies_, stays)) continue;
    const bool is_empty = !has_members(queue, slot);
    // An empty group is kept while its rate or a sync needs it.
    const bool may_be_kept = (own.rate != kUnset && now() <= own.latest) ||
                             (ordered(queue, slot) && now() < gate(queue, kWhole).syncs_until);
    events.push_back(has_streak ? Event{&Model::forget_streak, queue, slot, is_empty}
                                : Event{&Model::forget_past, queue, slot, is_empty && !may_be_kept});
  }
}

/// See flow-spec 23.
bool Model::is_untried(const Copy& copy) const {
  return grouped(copy.queue) && is_new(copy) && !gate(copy.queue, key_of(copy)).has_failed;
}

/// Returns true if it is certain that a new message could be the queue's probe now.
bool Model::has_new_probe(int queue) const {
  const Gate& whole = gate(queue, kWhole);
  if (grouped(queue) && (whole.sorting || now() < whole.syncs_until)) return false;
  for (int group = 0; group < kWhole; ++group) {
    for (const auto& [copy, leave] : group_offers(queue, group, now(), Asked::next)) {
      if (leave == Leave::owed && !copies_[copy].redelivered) return true;
    }
  }
  return false;
}

/// See flow-spec 22.
void Model::note_probe(Copy& copy, int slot) {
  const int queue = copy.queue;
  Gate& own = gate(queue, slot);
  int& turns = copy.turns[slot == kWhole];
  // After a start, a message may be both new and redelivered (flow-spec 7).
  const bool other_is_new = std::ranges::any_of(copies_, [&](const Copy& c) {
    return &c != &copy && is_member(c, queue, slot) && c.place == Place::ready && is_new(c);
  });
  if (turns == 0) own.probe_was_old = !is_new(copy) || (copy.redelivered && !other_is_new);
  if (turns == 0 && own.probe_was_old && other_is_new && slot == kWhole)
    own.probe_was_old = has_new_probe(queue) ? 0 : kPerhaps;
  for (Copy& other : copies_) {
    if (!is_member(other, queue, slot)) continue;
    other.probe &= ~breaker_bit(slot);
    if (!copy.redelivered) other.turns[slot == kWhole] = 0;
  }
  turns = copy.redelivered ? std::max(turns - 1, 0) : kNewcomerTurns;
  copy.probe |= breaker_bit(slot);
  own.probed = now();
  own.probe_out = 1;
  own.pause = std::min(2 * own.pause, kNever / 4);
  ++own.probes;
}

void Model::note_success(int queue, int slot) {
  const int enough = flow_setting(queue, Option::breaker);
  Gate &own = gate(queue, slot), &whole = gate(queue, kWhole);
  own.has_failed = 0;
  if (slot == 0) return;
  own.tolerance = after_success(own.tolerance, own.evidence, enough);
  if (slot != kWhole)
    whole.groups_tolerance = after_success(whole.groups_tolerance, own.evidence, enough);
  own.has_succeeded = 1;
  end_streak(queue, slot);
}

void Model::open_breaker(int queue, int slot) {
  Gate& own = gate(queue, slot);
  own.has_succeeded = own.is_pollers_turn = 0;
  own.opened = own.probed = now();
  own.pause = kFirstProbeMs;
  own.streak = 1;
  for (int group = 1; group < kWhole; ++group) {
    if ((own.failed_groups >> group & 1) == 0 || gate(queue, group).opened == 0) continue;
    // The broker finds the group by its message, which may have ended since.
    const auto has_failed = [&](const Copy& copy) {
      return is_member(copy, queue, group) && (copy.failed & breaker_bit(kWhole)) != 0;
    };
    if (std::ranges::any_of(copies_, has_failed) || either()) end_streak(queue, group);
  }
}

/// These two add to a streak (flow-spec 19). They return true if that spares a last attempt.
bool Model::fail_group(Copy& copy, const Outcome& outcome) {
  const int queue = copy.queue, group = key_of(copy), enough = flow_setting(queue, Option::breaker);
  Gate& own = gate(queue, group);
  const bool saves = outcome.at_limit && own.failed_messages >= enough;
  own.streak = 1;
  ++own.failures;
  if ((copy.failed & breaker_bit(group)) == 0) {
    own.failed_messages += own.failed_messages < enough;
    own.evidence += copy.counter == 0 || !own.has_succeeded;
  }
  copy.failed |= breaker_bit(group);
  const int threshold = enough + std::max(own.tolerance, gate(queue, kWhole).groups_tolerance);
  if ((saves || own.evidence >= enough) && own.failures >= threshold) open_breaker(queue, group);
  return saves;
}

bool Model::fail_queue(Copy& copy, const Outcome& outcome, bool had_failed) {
  const int queue = copy.queue, group = key_of(copy), enough = flow_setting(queue, Option::breaker);
  Gate& own = gate(queue, kWhole);
  const int threshold = enough + own.tolerance;
  const bool saves = outcome.at_limit && own.failed_messages >= enough;
  own.streak |= !outcome.is_blameless_crash;
  if (own.failures++ == 0) own.down_before = flow_gauges(queue).group_breakers;
  if (own.failed_messages < threshold && (copy.failed & breaker_bit(kWhole)) == 0) {
    ++own.failed_messages;
    copy.failed |= breaker_bit(kWhole);
    own.failed_groups |= 1 << group;
  }
  if (!own.has_succeeded || (copy.counter == 0 && !had_failed)) {
    int& marks = group == 0 ? copy.is_evidence : own.evident_groups;
    own.evidence += (marks >> group & 1) == 0;
    marks |= 1 << group;
  }
  bool opens = (saves && own.failures >= threshold) || own.evidence >= threshold;
  if (!opens && grouped(queue) && own.evidence > 1 && own.failed_messages >= threshold) {
    // The broker's count of groups follows a change only in its next turn.
    const int groups = group_count(queue), keyless = keyless_count(queue);
    opens = own.groups_changed || own.sorting || groups != own.groups || keyless != own.keyless
                ? either()
                : groups > 1 && own.evidence + own.down_before >= groups + keyless;
  }
  if (opens) open_breaker(queue, kWhole);
  return saves;
}

/// Returns true if a breaker makes the return free.
bool Model::tell_breakers(Copy& copy, Outcome outcome) {
  const int queue = copy.queue, group = key_of(copy), hold = flow_setting(queue, Option::hold_max);
  if (flow_setting(queue, Option::breaker) == kUnset) return false;
  bool free = false, open = false;
  for (int slot : {group, kWhole}) {
    Gate& own = gate(queue, slot);
    if ((copy.probe & breaker_bit(slot)) != 0 && slot != 0) {
      own.probed = now();
      own.probe_out = 0;
    }
    if (outcome.succeeds && (slot == kWhole || !before_sorting_)) note_success(queue, slot);
    open |= own.opened != 0;
    free |= own.opened != 0 && (hold == kUnset || now() - own.opened < hold);  // flow-spec 25
  }
  copy.probe = 0;
  if (!outcome.fails || before_sorting_) return free;
  const bool had_failed = grouped(queue) && std::exchange(gate(queue, group).has_failed, 1) &&
                          !gate(queue, group).has_succeeded;  // flow-spec 19
  if (open) return free;
  if (group != 0) free = fail_group(copy, outcome);
  outcome.at_limit &= !free;
  return fail_queue(copy, outcome, had_failed && group != 0) || free;
}

}  // namespace tarry::scenario
