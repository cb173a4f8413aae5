// These are the rules for breakers and suspects (flow-spec 18 to 29).
#include <algorithm>

#include "sim/scenario/model.h"

namespace tarry::scenario {
namespace {

constexpr int kStopsOfSuspect = 3, kStopsAlone = 3, kStopsOfLongJob = 20;

}  // namespace

bool Model::end_streak(int queue, int slot) {
  Gate& own = gate(queue, slot);
  if (own.streak == 0) return true;
  own.streak = own.failed_groups = own.opened = own.probed = own.probe_out = 0;
  own.pause = own.probes = own.failed_messages = own.probe_was_old = 0;
  for (Copy& copy : copies_) {
    if (!is_member(copy, queue, slot)) continue;
    copy.failed &= ~breaker_bit(slot);
    copy.probe &= ~breaker_bit(slot);
  }
  return true;
}

/// See flow-spec 24.
void Model::offer_flow(int queue, Events& events) const {
  for (int slot = 1; slot <= kWhole && had_flow(queue); ++slot) {
    const Gate& own = gate(queue, slot);
    if ((slot == kWhole ? own.opened : own.streak) == 0) continue;
    const auto stays = [&](const Copy& copy) {
      return is_member(copy, queue, slot) && !moving(copy);
    };
    if (std::none_of(copies_.begin(), copies_.end(), stays))
      events.push_back({&Model::end_streak, queue, slot, !has_members(queue, slot)});
  }
}

bool Model::has_members(int queue, int slot) const {
  return std::any_of(copies_.begin(), copies_.end(),
                     [&](const Copy& copy) { return is_member(copy, queue, slot); });
}

bool Model::has_round(int queue, int actor, int at) const {
  return at < gate(queue, kWhole).idle_at[actor] &&
         std::any_of(copies_.begin(), copies_.end(), [&](const Copy& copy) {
           return is_member(copy, queue, kWhole) && copy.actor == actor && copy.in_round;
         });
}

/// See flow-spec 27.
void Model::note_round(Copy& copy, int actor) {
  Gate& whole = gate(copy.queue, kWhole);
  if (!whole.isolates) return;
  const bool joins = has_round(copy.queue, actor, now());
  copy.in_round = copy.suspect;
  copy.lone = copy.suspect && !joins;
  for (Copy& other : copies_) {
    if (!is_member(other, copy.queue, kWhole) || !other.delivered || other.actor != actor) continue;
    copy.lone &= !other.lone;
    other.in_round &= joins;
    other.lone &= !other.in_round;
  }
  if (!joins) whole.idle_at[actor] = now() + kIsolationMs;
  if (!joins && copy.suspect)
    whole.room[actor] = std::exchange(whole.next_round, std::min(2 * whole.next_round, 1024));
  whole.room[actor] -= copy.suspect;
}

/// Notes a loss (flow-spec 26 and 29).
bool Model::is_blamed(Copy& copy, bool orderly) {
  const bool during_round = has_round(copy.queue, copy.actor, now());
  if (++copy.losses == 1) copy.losses_alone = 0;
  copy.losses_alone += copy.lone && during_round && copy.in_round;
  if (copy.suspect && during_round && !copy.in_round) {
    copy.suspect = 0;
    return false;
  }
  copy.suspect |= !orderly || copy.losses >= kStopsOfSuspect;
  if (copy.suspect) gate(copy.queue, kWhole).next_round = 1;
  return copy.lone &&
         (!orderly || copy.losses_alone >= kStopsAlone || copy.losses >= kStopsOfLongJob);
}

/// Tells the breakers how a delivery has ended, and returns true if a return is free.
bool Model::note_flow_settlement(Copy& copy, const Settlement& settlement, bool& delayed) {
  const Verdict verdict = settlement.verdict;
  const int queue = copy.queue, group = key_of(copy);
  const int hold = flow_setting(queue, Option::hold_max);
  bool free = false, open = false;
  for (int slot : {group, kWhole}) {
    Gate& own = gate(queue, slot);
    if ((copy.probe & breaker_bit(slot)) != 0 && slot != 0) {
      own.probed = now();
      own.probe_out = 0;
    }
    if (verdict == Verdict::ack) end_streak(queue, slot);
    open |= own.opened != 0;
    free |= own.opened != 0 && (hold == kUnset || now() - own.opened < hold);  // flow-spec 25
  }
  copy.probe = 0;
  Gate& whole = gate(queue, kWhole);
  const int failures = flow_setting(queue, Option::breaker);
  const bool cancelled = copy.consumer != 0 && std::none_of(consumers_.begin(), consumers_.end(),
                                                            [&](const Consumer& consumer) {
                                                              return consumer.id == copy.consumer;
                                                            });
  const bool orderly =
      settlement.orderly || (cancelled && (verdict == Verdict::reject || verdict == Verdict::nack ||
                                           verdict == Verdict::recovered));
  bool failure = delayed;
  if (whole.isolates && (orderly || verdict == Verdict::closed)) {
    const bool blamed = is_blamed(copy, orderly);
    free |= !blamed;
    delayed = blamed ? delayed || failures != kUnset : delayed && !orderly;
    const bool is_last = std::none_of(copies_.begin(), copies_.end(), [&](const Copy& other) {
      return is_member(other, queue, kWhole) && other.delivered && !other.nobodys &&
             other.actor == copy.actor;
    });
    failure = delayed || (is_last && !copy.nobodys && whole.streak > 0) ||
              (copy.lone && copy.in_round && has_round(queue, copy.actor, now()));
  } else if (verdict != Verdict::put_back) {
    copy.suspect = copy.losses = 0;
  }
  copy.lone = copy.nobodys = 0;
  if (std::exchange(copy.in_round, 0)) {
    whole.room[copy.actor] = 0;
    if (!has_round(queue, copy.actor, now())) whole.idle_at[copy.actor] = 0;
  }
  if (verdict == Verdict::put_back) return false;
  if (failures != kUnset && (failure || verdict == Verdict::ack))
    gate(queue, group).may_have_failed = failure;
  for (int slot : {group, kWhole}) {  // flow-spec 19
    if (!failure || open || before_sorting_ || failures == kUnset || slot == 0) continue;
    Gate& own = gate(queue, slot);
    const bool by_group = slot == kWhole && group != 0;
    int& marks = by_group ? own.failed_groups : copy.failed;
    const int mark = by_group ? 1 << group : breaker_bit(slot);
    own.streak += (marks & mark) == 0;
    const bool saves = slot == kWhole && own.failed_messages >= failures && !free &&
                       copy.counter >= setting(queue, Option::limit);
    if (own.failed_messages < failures)
      own.failed_messages += (copy.failed & breaker_bit(slot)) == 0;
    marks |= mark;
    copy.failed |= breaker_bit(slot);
    free |= saves;
    if (own.streak < failures && !saves) continue;
    own.opened = own.probed = now();
    own.pause = kFirstProbeMs;
  }
  return free;
}

}  // namespace tarry::scenario
