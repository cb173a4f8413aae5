// These are the rules for breakers and suspects (flow-spec 18 to 29).
#include <algorithm>

#include "sim/scenario/model.h"

namespace tarry::scenario {
namespace {

constexpr int kCrashPoints = 8, kSuspectPoints = 3;

bool is_rival(const Copy& copy) { return copy.losses == kPrimePoints && copy.outlasted < 2; }

}  // namespace

bool Model::end_streak(int queue, int slot) {
  Gate& own = gate(queue, slot);
  if (own.streak == 0) return true;
  own.streak = own.evidence = own.failed_groups = own.opened = own.probed = own.probe_out = 0;
  own.pause = own.probes = own.failed_messages = own.probe_was_old = 0;
  for (Copy& copy : copies_) {
    if (!is_member(copy, queue, slot)) continue;
    copy.failed &= ~breaker_bit(slot);
    copy.probe &= ~breaker_bit(slot);
    copy.turns[slot == kWhole] = 0;
  }
  return true;
}

bool Model::forget_streak(int queue, int slot) {
  gate(queue, slot).has_succeeded = 0;
  return end_streak(queue, slot);
}

/// See flow-spec 24.
void Model::offer_flow(int queue, Events& events) const {
  for (int slot = 1; slot <= kWhole && had_flow(queue); ++slot) {
    const Gate& own = gate(queue, slot);
    if ((slot == kWhole ? own.opened : own.streak + own.has_succeeded) == 0) continue;
    const auto stays = [&](const Copy& copy) {
      return is_member(copy, queue, slot) && !moving(copy);
    };
    if (std::none_of(copies_.begin(), copies_.end(), stays))
      events.push_back({&Model::forget_streak, queue, slot, !has_members(queue, slot)});
  }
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
  // After a start, a message may be both new and redelivered.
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
  if (std::exchange(copy.is_explained, 0) && !copy.is_implicated)
    copy.losses = std::min(copy.losses, kCrashPoints);
  const bool prime = copy.losses == kPrimePoints;
  if (held_by(copy.queue, actor) == 0)
    whole.suspects_since[actor] = whole.trial_ends[actor] = whole.rivals[actor] = 0;
  copy.in_round = copy.suspect;
  copy.on_trial = prime;
  copy.lone = copy.suspect;
  for (Copy& other : copies_) {
    if (!is_member(other, copy.queue, kWhole) || !other.delivered || other.actor != actor) continue;
    if (&other == &copy || other.nobodys) continue;
    other.in_round &= joins;
    other.on_trial &= !prime;
    copy.lone = other.lone = 0;
  }
  if (!joins) whole.idle_at[actor] = now() + kIsolationMs;
  if (!joins && copy.suspect)
    whole.room[actor] = std::exchange(whole.next_round, std::min(2 * whole.next_round, 1024));
  whole.room[actor] = prime ? 0 : whole.room[actor] - copy.suspect;
  if (copy.suspect && whole.suspects_since[actor] == 0) whole.suspects_since[actor] = now();
  if (prime) whole.trial_ends[actor] = now() + (kIsolationMs << copy.doublings);
  whole.rivals[actor] += is_rival(copy);
}

int Model::held_by(int queue, int actor) const {
  return static_cast<int>(std::ranges::count_if(copies_, [&](const Copy& copy) {
    return is_member(copy, queue, kWhole) && copy.delivered && !copy.nobodys && copy.actor == actor;
  }));
}

/// Notes a loss (flow-spec 26 and 29).
bool Model::is_blamed(Copy& copy, bool orderly) {
  Gate& whole = gate(copy.queue, kWhole);
  const int actor = copy.actor;
  const bool trial = !copy.nobodys && now() < whole.trial_ends[actor];
  const bool counts = !orderly || copy.losses == 0 || copy.nobodys || copy.consumer == 0 ||
                      copy.holder_serial > copy.consumers_at_loss;
  const bool prime = copy.losses == kPrimePoints;
  const bool guilty = prime && whole.rivals[actor] <= int{is_rival(copy)} &&
                      (orderly ? counts : trial && copy.on_trial);
  const bool quick = orderly && copy.lone && has_round(copy.queue, actor, now());
  const bool outlasts = prime && trial && !copy.on_trial;
  if (copy.losses == 0) {
    copy.doublings = copy.consumers_at_loss = copy.outlasted = 0;
    copy.is_implicated = copy.quick_stops = 0;
  }
  const int64_t held_ms = now() - whole.suspects_since[actor];
  while ((!orderly || held_ms <= 600'000) && copy.losses >= kSuspectPoints &&
         (int64_t{kIsolationMs} << copy.doublings) < (outlasts ? 8 : 2) * held_ms)
    ++copy.doublings;
  copy.outlasted += outlasts;
  if (!quick) copy.quick_stops = 0;
  if (counts) {
    copy.losses = std::min(copy.losses + (orderly ? 1 : kCrashPoints), kPrimePoints);
    copy.quick_stops += quick;
    copy.consumers_at_loss = queues_[copy.queue].consumers_added;
  }
  copy.suspect = copy.losses >= kSuspectPoints;
  if (copy.suspect) whole.next_round = 1;
  copy.is_implicated |= trial && !outlasts;
  if (!guilty && (!copy.lone || orderly) && !(quick && copy.quick_stops >= 3)) return false;
  for (Copy& other : copies_) other.is_explained |= other.queue == copy.queue;
  copy.is_implicated = 1;
  return true;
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
    if (verdict == Verdict::ack && slot != 0 && flow_setting(queue, Option::breaker) != kUnset)
      own.has_succeeded = 1;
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
    const bool crashes_again = copy.suspect && !orderly;
    const bool blamed = is_blamed(copy, orderly);
    free |= !blamed;
    delayed = blamed ? delayed || failures != kUnset : delayed && !orderly;
    const bool is_last = std::none_of(copies_.begin(), copies_.end(), [&](const Copy& other) {
      return is_member(other, queue, kWhole) && other.delivered && !other.nobodys &&
             other.actor == copy.actor;
    });
    failure = delayed || (is_last && !copy.nobodys && whole.streak > 0) ||
              (copy.lone && copy.in_round && has_round(queue, copy.actor, now()));
    delayed |= crashes_again && failures != kUnset;
  } else {
    if (is_rival(copy) && verdict != Verdict::put_back) --whole.rivals[copy.actor];
    if (copy.on_trial) whole.trial_ends[copy.actor] = 0;
    if (verdict != Verdict::put_back) copy.suspect = copy.losses = 0;
  }
  copy.on_trial = 0;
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
    const bool fresh = copy.counter == 0 || !own.has_succeeded;
    own.streak = 1;
    own.evidence += fresh && (marks & mark) == 0;
    const bool saves =
        own.failed_messages >= failures && !free && copy.counter >= setting(queue, Option::limit);
    if (own.failed_messages < failures)
      own.failed_messages += (copy.failed & breaker_bit(slot)) == 0;
    if (fresh) marks |= mark;
    copy.failed |= breaker_bit(slot);
    free |= saves;
    if ((own.evidence < failures || (!fresh && slot == kWhole)) && !saves) continue;
    own.has_succeeded = 0;
    own.opened = own.probed = now();
    own.pause = kFirstProbeMs;
  }
  return free;
}

}  // namespace tarry::scenario
