// These are the rules for deliveries, settlements, delays, expiry and limits within one queue.
#include <algorithm>
#include <tuple>
#include <utility>

#include "sim/scenario/model.h"

namespace tarry::scenario {
namespace {

/// See retry-spec 35 and 39.
bool is_delayed(Verdict verdict, int type) {
  switch (verdict) {
    case Verdict::reject:
      return type != kReturned;
    case Verdict::nack:
      return type != kFailed;
    case Verdict::closed:
      return type == kFailed || type == kAll;
    default:
      return verdict == Verdict::retry;
  }
}

}  // namespace

void Model::offer_queue(int queue, Events& events) const {
  const auto first_due = smallest(
      copies_,
      [&](const Copy& c) {
        return is_in(c, queue, Place::waiting) && c.due <= now() &&
               (c.due < expiry(c) || !progress_.empty());
      },
      [&](const Copy& c) { return std::pair(!c.admitted && rejects_when_full(queue), c.due); });
  for (int copy : first_due) events.push_back({&Model::come_due, copy});
  for (int i = 0; i < std::ssize(consumers_); ++i) {
    if (consumers_[i].queue == queue && consumers_[i].closed) events.push_back({&Model::leave, i});
  }
  for (int i = 0; i < std::ssize(copies_); ++i) {
    const Copy& copy = copies_[i];
    if (copy.queue != queue || !alive(copy)) continue;
    if (copy.place == Place::settling && !has_traffic(copy.actor, queue, copy.request)) {
      events.push_back({&Model::apply_settlements, copy.request, queue});
      if (grouped(queue) && gate(queue, kWhole).sorting)
        events.push_back({&Model::apply_before_sorting, copy.request, queue});
    }
    if (copy.place == Place::waiting && copy.request != kUnset)
      events.push_back({&Model::act_on, i});
    if (copy.place == Place::waiting && copy.due == kNever) {
      events.push_back({&Model::die, i, copy.reason});
      // A maximum age may have been set while the record was read (retry-spec 36).
      if (copy.reason == kExpired && is_too_old(copy) && !round().starts_broker)
        events.push_back({&Model::die, i, kMaxAge});
    } else if ((copy.place == Place::ready || copy.place == Place::waiting) &&
               expiry(copy) <= now()) {
      events.push_back({&Model::die, i, kExpired});
    }
  }
  // A message that has to wait for the sorting or for a sync counts as ready (flow-spec 39).
  const bool delivers =
      offer_deliveries(queue, now(), events) &&
      !(grouped(queue) && (gate(queue, kWhole).sorting || now() < gate(queue, kWhole).syncs_until));
  // The limit ends its whole excess at once, even if the first message that ends lets another be a
  // probe (flow-spec 39).
  const bool trims = had_flow(queue) && gate(queue, kWhole).trimmed;
  if ((!delivers || trims) && !rejects_when_full(queue) && exceeds_limit(queue)) {
    for (int copy : victims(queue)) events.push_back({&Model::die, copy, kMaxLength});
  }
  offer_flow(queue, events);
  if (queues_[queue].rule != winning_rule(queue)) events.push_back({&Model::adopt_rule, queue});
  if (definition(queue).redrive.step != 0) offer_redrive(queue, events);
  const int left = queues_[queue].abandoned_by;
  if (unused_until(queue) <= now() || (left != kUnset && !has_traffic(left, queue, kNever)))
    events.push_back({&Model::remove_queue, queue});
}

/// Returns true if the queue owes a consumer a delivery at that time.
bool Model::offer_deliveries(int queue, int at, Events& events) const {
  bool owes = false;
  for (int priority = kPriorities - 1; priority >= 0 && !owes; --priority) {
    for (int i = 0; i < std::ssize(consumers_); ++i) {
      const Consumer& consumer = consumers_[i];
      if (consumer.queue != queue || consumer.priority != priority) continue;
      const int room = capacity(consumer);
      if (room <= 0 && (!is_active(consumer) || room + being_committed(consumer) <= 0)) continue;
      for (const auto& [copy, leave] : offers(queue, consumer.actor, at)) {
        const bool owed = leave == Leave::owed && room > 0;
        owes |= owed;
        if (deliverable(copies_[copy])) events.push_back({&Model::deliver, copy, i, owed});
      }
    }
  }
  return owes;
}

/// See retry-spec 24. Only flow settings let a message overtake older new ones.
Model::Position Model::position(const Copy& copy, bool requeued, bool preferred) const {
  if (is_unordered_retry(copy)) return {-copy.priority, !preferred};
  return {-copy.priority, !preferred, copy.due == 0, copy.due, had_flow(copy.queue) && !requeued,
          copy.order,     copy.rank};
}

std::vector<int> Model::heads(int queue) const {
  std::vector<int> found;
  for (int reading = 0; reading < (had_flow(queue) ? kReadings : 1); ++reading) {
    for (int copy : smallest(
             copies_, [&](const Copy& c) { return is_in(c, queue, Place::ready); },
             [&](const Copy& c) { return position(c, is_requeued(c, reading)); })) {
      if (std::count(found.begin(), found.end(), copy) == 0) found.push_back(copy);
    }
  }
  return found;
}

/// See retry-spec 25.
std::vector<int> Model::victims(int queue) const {
  return smallest(
      copies_, [&](const Copy& c) { return is_in(c, queue, Place::ready); },
      [&](const Copy& c) {
        return is_unordered_retry(c) ? Position{1, c.priority}
                                     : Position{c.due != 0, c.priority, c.due, c.order, c.rank};
      });
}

/// Returns the consumers that may get the next message.
std::vector<int> Model::takers(int queue) const {
  return smallest(
      consumers_, [&](const Consumer& c) { return c.queue == queue && capacity(c) > 0; },
      [](const Consumer& c) { return -c.priority; });
}

bool Model::is_active(const Consumer& consumer) const {
  return !declared(consumer.queue).has(Option::single_active) ||
         queues_[consumer.queue].active_consumer == consumer.id;
}

int Model::capacity(const Consumer& consumer) const {
  if (!is_active(consumer)) return 0;
  int left = consumer.prefetch;
  for (const Copy& copy : copies_) left -= copy.consumer == consumer.id;
  return left;
}

/// Counts the deliveries whose room a commit may give away before it settles them, and so also if
/// it fails (retry-spec 53).
int Model::being_committed(const Consumer& consumer) const {
  int count = 0;
  for (int number = 0; number < std::ssize(progress_); ++number) {
    const Request& sent = request(number);
    if (sent.step.action != Action::commit || progress_[number].phase == 0) continue;
    for (const Settlement& one : sent.settlements) {
      count += (one.verdict == Verdict::ack || one.verdict == Verdict::discard) &&
               std::ranges::any_of(copies_, [&](const Copy& copy) {
                 return copy.consumer == consumer.id && copy.place == Place::out &&
                        copy.actor == sent.step.actor && copy.settlement.tag == one.tag;
               });
    }
  }
  return count;
}

/// The next consumer takes over when the last one has left and settled everything.
void Model::choose_active_consumer(int queue) {
  if (!declared(queue).has(Option::single_active)) return;
  int& active = queues_[queue].active_consumer;
  if (std::any_of(consumers_.begin(), consumers_.end(),
                  [&](const Consumer& c) { return c.id == active; }))
    return;
  if (active != 0 && std::any_of(copies_.begin(), copies_.end(),
                                 [&](const Copy& c) { return c.consumer == active; }))
    return;
  const auto best = smallest(
      consumers_, [&](const Consumer& c) { return c.queue == queue; },
      [](const Consumer& c) { return -c.priority; });
  active = best.empty() ? 0 : consumers_[best[0]].id;
}

bool Model::exceeds_limit(int queue, const Copy* added) const {
  int length = added ? 1 : 0, bytes = added ? message(*added).bytes : 0;
  for (const Copy& copy : copies_) {
    if (!is_in(copy, queue, Place::ready)) continue;
    ++length;
    bytes += message(copy).bytes;
  }
  return length > setting(queue, Option::max_length) || bytes > setting(queue, Option::max_bytes);
}

/// A message with a TTL of 0 may be delivered once, at the instant of its arrival.
bool Model::deliverable(const Copy& copy) const {
  return expiry(copy) > now() || (copy.since == now() && !copy.taken);
}

void Model::fix_rank(Copy& copy) {
  // With flow settings, the order of deliveries says little about the order of arrival.
  if (copy.rank != kNever || had_flow(copy.queue)) return;
  copy.rank = 0;
  for (const Copy& other : copies_) {
    if (&other != &copy && other.queue == copy.queue && other.order == copy.order &&
        other.rank != kNever)
      copy.rank = std::max(copy.rank, other.rank + 1);
  }
}

Message Model::as_delivered(const Copy& copy) const {
  Message out = message(copy);
  if (copy.error != 0) out.error = copy.error;
  if (counts(copy.queue)) out.delivery_count = copy.counter;  // this hides the client's own count
  return out;
}

/// `seen` is null if the delivery did not reach its client.
bool Model::hand_out(Copy& copy, int actor, const Received* seen, bool inspects) {
  fix_rank(copy);
  if (had_flow(copy.queue) && !inspects) note_flow_delivery(copy, seen != nullptr);
  copy.taken = 1;
  copy.hid_count = !counts(copy.queue);
  copy.delivered = !inspects;
  copy.place = Place::out;
  copy.actor = actor;
  copy.may_escape_redrive = definition(copy.queue).redrive.step != 0;
  if (!seen) return true;
  copy.settlement.tag = seen->tag;
  for (int number = 0; number < std::ssize(progress_); ++number) {
    if (progress_[number].phase < 2 || request(number).step.actor != actor) continue;
    for (const Settlement& settlement : request(number).settlements) {
      if (settlement.tag == seen->tag) return false;  // a settlement cannot precede its delivery
    }
  }
  Received expected{as_delivered(copy), copy.redelivered != 0, seen->tag};
  if (seen->remaining != kUnset) expected.remaining = count(copy.queue, Place::ready);
  if (counts(copy.queue)) keep_counter(copy);
  return expected == *seen || contradicts([&] { return describe(expected); });
}

bool Model::deliver(int index, int consumer_index) {
  Copy& copy = copies_[index];
  Consumer& consumer = consumers_[consumer_index];
  copy.consumer = consumer.id;
  const auto seen = round().deliveries.find(consumer.id);
  if (seen != round().deliveries.end() && consumer.delivered < std::ssize(seen->second)) {
    --deliveries_left_;
    if (consumer.closed || !hand_out(copy, consumer.actor, &seen->second[consumer.delivered++]))
      return false;
    if (consumer.no_ack) copy.place = Place::settling;
    return true;
  }
  // A delivery that is under way when its channel ends comes back untouched.
  const bool ends =
      std::any_of(round().requests.begin(), round().requests.end(), [&](const Request& r) {
        return r.step.actor == consumer.actor && r.step.action >= Action::close_channel;
      });
  if (!ends && !round().crashes())
    return contradicts([&] { return "a delivery to consumer " + std::to_string(consumer.id); });
  // The broker may stop before the queue learns that it has not gone out (crash-safety.md, "Writes
  // that nobody waits for").
  if (round().ending) {
    const int redelivered = std::exchange(copy.redelivered, 1);
    allow_version(copy.lineage, true);
    copy.redelivered = redelivered;
  }
  hand_out(copy, consumer.actor, nullptr);
  copy.place = Place::settling;
  copy.settlement.verdict = Verdict::put_back;
  return true;
}

bool Model::apply_settlements(int number, int queue) {
  promise(number, queue);
  begin_loss(number, queue);
  // The order decides which failures open a breaker.
  const auto turn = [&](const Copy& copy) {
    if (number == kUnset) return std::pair<ptrdiff_t, int>();
    const std::vector<Settlement>& sent = request(number).settlements;
    return std::pair(std::find(sent.begin(), sent.end(), copy.settlement) - sent.begin(),
                     copy.settlement.tag);
  };
  for (;;) {
    const std::vector<int> next = smallest(
        copies_,
        [&](const Copy& c) { return is_in(c, queue, Place::settling) && c.request == number; },
        turn);
    if (next.empty()) return true;
    settle(copies_[next[0]]);
  }
}

/// See flow-spec 19.
bool Model::apply_before_sorting(int number, int queue) {
  before_sorting_ = true;
  return apply_settlements(number, queue);
}

void Model::note_delivery(Copy& copy) const {
  copy.was_uncounted &= copy.hid_count;
  copy.redelivered = 1;
  copy.last_shown = copy.counter;
}

/// See retry-spec, sections 2 and 3.
void Model::settle(Copy& copy) {
  const int queue = copy.queue;
  // A consumer's own delay was accepted while retries were on, so it holds even if they are off
  // now.
  const bool may_wait = retries(queue) || copy.settlement.delay != kUnset;
  int delay = may_wait ? retry_delay(copy, copy.counter + 1) : 0;
  const Settlement settlement = std::exchange(copy.settlement, {});
  const Verdict verdict = settlement.verdict;
  Return how{.delayed = may_wait && is_delayed(verdict, declared(queue)[Option::type])};
  if (copy.delivered && had_flow(queue)) how = note_flow_settlement(copy, settlement, how.delayed);
  const bool free = how.free, fails = how.delayed || how.wait > 0 || settlement.delay != kUnset;
  if (how.wait > 0) delay = std::max(how.delayed ? delay : 0, how.wait);  // flow-spec 28 and 29
  if (how.wait > 0) copy.counter = copy.stored_counter;  // retry-spec 44
  copy.actor = copy.request = kUnset;
  copy.consumer = copy.delivered = 0;
  copy.place = verdict == Verdict::ack ? Place::gone : Place::ready;
  if (verdict == Verdict::ack) note_sync(copy, true);
  if (verdict == Verdict::put_back || verdict == Verdict::ack) return;
  note_delivery(copy);
  copy.due = copy.period = copy.admitted = 0;
  if (settlement.error != 0) copy.error = settlement.error;
  if (verdict == Verdict::discard || verdict == Verdict::permanent) return give_up(copy, kRejected);
  queues_[queue].counters.free_returns += free;
  if (!free && ++copy.counter > setting(queue, Option::limit)) {
    if (fails && halts(queue) && is_retry_change_under_way()) copy.period = delay;
    return give_up(copy, kDeliveryLimit);
  }
  if (counts(queue)) copy.stored_counter = copy.counter;
  if (!fails) return note_sync(copy, false);
  copy.stored_counter = copy.counter;
  copy.place = Place::waiting;
  copy.period = delay;
  if (const bool expired = expiry(copy) <= now();
      is_too_old(copy) || expired || is_retry_change_under_way()) {
    // It counts as waiting while the broker reads its age from the disk (retry-spec 36).
    copy.due = kNever;
    copy.reason = expired && !is_too_old(copy) ? kExpired : kMaxAge;
    return;
  }
  park(copy);
}

bool Model::is_too_old(const Copy& copy) const {
  return now() - copy.since > setting(copy.queue, Option::max_age);
}

void Model::park(Copy& copy) {
  copy.due = now() + copy.period;
  copy.reason = 0;
  ++queues_[copy.queue].counters.scheduled;
  queues_[copy.queue].companion_removed = 0;
}

/// See retry-spec 1, 2 and 35.
int Model::retry_delay(const Copy& copy, int attempt) const {
  const int64_t cap = std::min(setting(copy.queue, Option::max), kNever / 2);
  if (copy.settlement.delay != kUnset)
    return static_cast<int>(std::min<int64_t>(copy.settlement.delay, cap));
  if (const int length = delay_source(copy.queue)[Option::delays];
      length != kUnset)  // flow-spec 30
    return static_cast<int>(std::min<int64_t>(kDelays.at(std::min(attempt, length) - 1), cap));
  const int multiplier = setting(copy.queue, Option::multiplier);
  int64_t delay = setting(copy.queue, Option::min);
  if (multiplier == kNever) delay *= attempt;
  for (int n = 1; multiplier != kNever && n < attempt && delay < cap; ++n) delay *= multiplier;
  return static_cast<int>(std::min(delay, cap));
}

/// See retry-spec 25.
bool Model::come_due(int index, int) {
  Copy& copy = copies_[index];
  Counters& counters = queues_[copy.queue].counters;
  copy.request = kUnset;
  if (copy.queue == kHolding) {
    copy.place = Place::leaving;
    copy.trip = Trip::release;
    copy.destination = kDelayedFanout;
  } else if (rejects_when_full(copy.queue) && !copy.admitted && !grouped(copy.queue) &&
             count(copy.queue, Place::ready) > 0 && exceeds_limit(copy.queue, &copy)) {
    if (copy.stored_due == 0) copy.stored_due = copy.due;
    const int usual = retries(copy.queue) ? retry_delay(copy, std::max(copy.counter, 1)) : 0;
    while (copy.due <= now()) copy.due += std::clamp(copy.period, 1, std::max(usual, 1000));
    ++counters.postponed;
  } else {
    copy.place = Place::ready;
    copy.stored_due = 0;
    copy.admitted = rejects_when_full(copy.queue);
    ++counters.redelivered;
  }
  return true;
}

bool Model::die(int copy, int reason) {
  copies_[copy].request = kUnset;
  // The limit or the maximum age may have changed while the record was read (retry-spec 36).
  if (Copy& read = copies_[copy]; reason == kDeliveryLimit && read.due == kNever &&
                                  read.period != 0 &&
                                  read.counter <= setting(read.queue, Option::limit)) {
    read.stored_counter = read.counter;
    reason = kMaxAge;
  }
  if (reason == kMaxAge && !round().starts_broker && !is_too_old(copies_[copy])) {
    if (expiry(copies_[copy]) <= now()) return die(copy, kExpired);
    park(copies_[copy]);
    return true;
  }
  if (const int queue = copies_[copy].queue; reason == kMaxLength && had_flow(queue)) {
    const FlowGauges flow = flow_gauges(queue);
    gate(queue, kWhole).trimmed |= flow.breaker || flow.group_breakers > 0;
  }
  // If a crash undoes the death, the broker cannot tell it from a delivery.
  const int redelivered = std::exchange(copies_[copy].redelivered, 1);
  if (reason != kExpired || definition(copies_[copy].queue).policy != 0)
    allow_version(copies_[copy].lineage);
  copies_[copy].redelivered = redelivered;
  const bool may_halt = reason != kExpired && reason != kMaxLength;
  may_halt ? give_up(copies_[copy], reason) : kill(copies_[copy], reason);
  return true;
}

bool Model::leave(int index, int) {
  const Consumer consumer = consumers_[index];
  consumers_.erase(consumers_.begin() + index);
  Queue& queue = queues_[consumer.queue];
  queue.last_use = now();
  if (declared(consumer.queue).has(Option::auto_delete) && consumer_count(consumer.queue) == 0)
    queue.abandoned_by = consumer.actor;
  return true;
}

/// The copies stay in the list for now, because a crash may bring the queue back.
bool Model::remove_queue(int queue, int) {
  const bool fills_trash = keeps_jobs(queue);
  for (Copy& copy : copies_) {
    // A crash may also bring it back without the messages that are in its trash already.
    if (fills_trash && copy.queue == queue && alive(copy)) {
      copy.queue = kUnset;
      allow_version(copy.lineage);
      copy.queue = queue;
    }
    // A return whose record is being read dies or halts first (retry-spec 36 and flow-spec 13).
    if (is_in(copy, queue, Place::waiting) && copy.due == kNever) {
      copy.reason == kExpired ? kill(copy, kExpired) : give_up(copy, copy.reason);
      if (copy.place == Place::waiting && expiry(copy) <= now()) kill(copy, kExpired);
    }
    if (copy.trip == Trip::refused) copy.reached &= ~(1 << queue);
    // A queue that is being deleted refuses what is on its way to it.
    copy.found_full |= copy.trip == Trip::release && (copy.targets >> queue & 1) != 0;
    copy.targets &= ~(1 << queue);
  }
  const int policy = definition(queue).policy, declaration = definition(queue).declaration;
  for (int slot = 0; slot <= kWhole && !gates_.empty(); ++slot) gate(queue, slot) = {};
  queues_[queue] = {};
  queues_[queue].definition.queue = queue;
  queues_[queue].definition.policy = policy;
  queues_[queue].deleted = declaration;
  std::erase_if(consumers_, [&](const Consumer& consumer) { return consumer.queue == queue; });
  for (Progress& progress : progress_) progress.lost_queue |= progress.queues >> queue & 1;
  return true;
}

}  // namespace tarry::scenario
