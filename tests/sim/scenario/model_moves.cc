// A move is routed, reaches each of its targets, and ends (retry-spec 30 to 32, 38 and 41).
#include <algorithm>

#include "sim/scenario/model.h"

namespace tarry::scenario {

void Model::offer_move(int index, Events& events) const {
  const Copy& copy = copies_[index];
  if (copy.place == Place::leaving) events.push_back({&Model::route, index});
  if (copy.place == Place::leaving && has_unsure_count(copy))
    events.push_back({&Model::forget_last_count, index, 0, false});
  if (copy.place == Place::leaving && copy.trip == Trip::forced && round().starts_broker &&
      copy.counter >= setting(copy.queue, Option::limit))
    events.push_back({&Model::route, index, kDeliveryLimit, false});
  for (int queue = 0; queue < kQueues && copy.place == Place::held && alive(copy); ++queue) {
    if ((targets_of(copy) >> queue & 1) != 0 && (may_accept(queue, copy) || passes_on(queue)))
      events.push_back({&Model::retry_held, index, queue, copy.try_by <= now()});
  }
  if (copy.place == Place::held && has_lost_its_way(copy))
    events.push_back({&Model::route, index, 0, copy.try_by <= now()});
  if (copy.place != Place::routed) return;
  if (copy.targets == 0) events.push_back({&Model::end_move, index});
  for (int queue = 0; queue <= kQueues; ++queue) {
    if ((copy.targets >> queue & 1) == 0) continue;
    if (copy.trip == Trip::publish) {
      const bool overtakes =
          std::any_of(copies_.begin(), copies_.begin() + index, [&](const Copy& other) {
            return other.request == copy.request && (other.targets >> queue & 1) != 0;
          });
      if (overtakes || has_traffic(request(copy.request).step.actor, queue, copy.request)) continue;
    }
    if (may_accept(queue, copy)) events.push_back({&Model::accept, index, queue});
    if (may_refuse(queue, copy)) events.push_back({&Model::refuse, index, queue});
  }
}

void Model::kill(Copy& copy, int reason, Trip trip) {
  note_sync(copy, true);
  copy.place = Place::leaving;
  copy.trip = trip;
  copy.reason = reason;
  if (!counts(copy.queue)) copy.last_shown = copy.first_counter;
  copy.destination = declared(copy.queue)[Option::dead_letter];
  if (copy.destination != kUnset) return;
  copy.place = Place::gone;
  ++queues_[copy.queue].counters.dropped[reason];
}

namespace {

/// Returns a bit for each queue that the moving copy would enter in an automatic cycle.
int forbidden_queues(const Copy& copy) {
  const bool dies = copy.trip == Trip::dead_letter || copy.trip == Trip::refused;
  const bool automatic = dies && (copy.reason == kExpired || copy.reason == kMaxLength);
  return automatic ? copy.automatic_deaths | 1 << copy.queue : 0;
}

}  // namespace

int Model::targets_of(const Copy& copy) const {
  int targets = 0;
  for (int queue = 0; queue < kQueues; ++queue) {
    const bool bound = (definition(queue).bindings >> copy.destination & 1) != 0;
    if (exists(queue) && (queue == copy.destination || bound)) targets |= 1 << queue;
  }
  return targets & ~forbidden_queues(copy) & ~copy.reached;
}

/// A full queue takes a message if the next consumer has room for it and for all before it, unless
/// flow settings may hold it back (retry-spec 53).
bool Model::may_accept(int queue, const Copy& copy) const {
  if (!rejects_when_full(queue, copy) || !exceeds_limit(queue, &copy)) return true;
  // A start finishes an operator's dead letter like any other.
  if (!rejects_when_full(queue) && copy.trip == Trip::forced && round().starts_broker) return true;
  if (grouped(queue) || now() < definition(queue).paused_until) return false;
  if (flow_setting(queue, Option::rate) != kUnset) return false;
  const int ready = count(queue, Place::ready);
  const auto gets_room = [&](const Consumer& consumer) {  // from a commit (retry-spec 53)
    const int freed =
        consumer.queue == queue && is_active(consumer) ? being_committed(consumer) : 0;
    return freed > 0 && capacity(consumer) + freed > ready;
  };
  return std::ranges::any_of(consumers_, gets_room) ||
         std::ranges::any_of(takers(queue), [&](int i) { return capacity(consumers_[i]) > ready; });
}

bool Model::may_refuse(int queue, const Copy& copy) const {
  // No message of a redrive overtakes one that was refused (retry-spec 38).
  if (copy.trip == Trip::redrive && (queues_[copy.queue].redrive_refusers >> queue & 1) != 0)
    return true;
  if (!rejects_when_full(queue, copy) || !exceeds_limit(queue, &copy)) return false;
  const std::vector<int> next = takers(queue);
  return next.empty() || had_flow(queue) || now() < definition(queue).paused_until ||
         std::any_of(next.begin(), next.end(),
                     [&](int i) { return capacity(consumers_[i]) <= count(queue, Place::ready); });
}

bool Model::some_target_takes(const Copy& copy) const {
  const int targets = targets_of(copy);
  for (int queue = 0; queue < kQueues; ++queue) {
    if ((targets >> queue & 1) == 0) continue;
    // Behind an open breaker, a consumer's room need not help a full queue (retry-spec 53).
    const bool is_held_back = may_refuse(queue, copy) && flow_gauges(queue).breaker != 0;
    if ((may_accept(queue, copy) && !is_held_back) || passes_on(queue)) return true;
  }
  return has_lost_its_way(copy);
}

/// A delayed message that was held for a full queue is dropped once it is unroutable.
bool Model::has_lost_its_way(const Copy& copy) const {
  return copy.trip == Trip::release && targets_of(copy) == 0;
}

/// A queue that does not count keeps no record of its deliveries (docs/reference/dead-letters.md).
bool Model::forget_last_count(int index, int) {
  --copies_[index].last_shown;
  return true;
}

/// A start may infer another reason for a waiting message that the operator has dead-lettered.
bool Model::route(int index, int inferred_reason) {
  Copy& copy = copies_[index];
  if (inferred_reason != 0) copy.reason = inferred_reason;
  copy.place = Place::routed;
  copy.targets = targets_of(copy);
  copy.found_full = 0;
  return true;
}

/// A try that fails leaves no trace, so the model makes only those that a queue accepts or passes
/// on. A queue that may do either gets the choice as any other target does (retry-spec 53).
bool Model::retry_held(int index, int queue) {
  route(index, 0);
  const Copy& copy = copies_[index];
  if (passes_on(queue) && may_accept(queue, copy) && may_refuse(queue, copy)) return true;
  return may_accept(queue, copy) ? accept(index, queue) : refuse(index, queue);
}

/// Returns the message as its targets get it.
Message Model::rewritten(const Copy& copy) const {
  Message out = message(copy);
  if (copy.trip == Trip::release) out.delay = -out.delay;
  if (copy.trip == Trip::publish || copy.trip == Trip::release) return out;
  const int ttl = std::exchange(out.ttl, kUnset);
  if (copy.error != 0) out.error = copy.error;
  if (copy.trip == Trip::redrive) {
    if (!out.deaths.empty()) out.route = out.deaths[0].route;
    out.delivery_count = 0;
    return out;
  }
  auto entry = std::find_if(out.deaths.begin(), out.deaths.end(), [&](const Death& death) {
    return death.queue == copy.queue && death.reason == copy.reason;
  });
  if (entry == out.deaths.end())
    entry = out.deaths.insert(entry, {copy.queue, copy.reason, 0, out.route});
  ++entry->count;
  if (ttl != kUnset) entry->original_ttl = ttl;
  std::rotate(out.deaths.begin(), entry, entry + 1);
  const std::string key = copy.destination < kQueues ? queue_name(copy.destination)
                                                     : out.route.substr(out.route.find('/') + 1);
  out.route = exchange_name(copy.destination) + "/" + key;
  if (copy.last_shown > 0) out.delivery_count = copy.last_shown;
  return out;
}

Copy Model::arrival(const Copy& from, int queue) {
  constexpr int kOrdersPerRound = 256;
  Message content = rewritten(from);
  if (counts(queue)) content.delivery_count = 0;  // retry-spec 15
  const bool published = from.trip == Trip::publish;
  queues_[queue].publishes +=
      published || (in_order_ && queues_[queue].publishes < kOrdersPerRound / 4);
  Copy copy;
  copy.queue = queue;
  copy.life = definition(queue).life;
  copy.order =
      static_cast<int>(round_) * kOrdersPerRound + 2 * queues_[queue].publishes + !published;
  copy.message = catalog_->messages.add(content);
  copy.priority = std::min(content.priority, declared(queue).get(Option::priorities, 0));
  copy.since = now();
  copy.era = static_cast<int>(earlier_ttls(queue).size());
  copy.stored = !content.persistent && (from.stored != 0 || keeps_jobs(queue));
  copy.lineage = published ? content.id * (kQueues + 1) + queue : from.lineage;
  copy.automatic_deaths = forbidden_queues(from);
  copy.may_escape_redrive = definition(queue).redrive.step != 0;
  if (counts(queue)) copy.counter = copy.stored_counter = copy.last_shown = from.kept_counter;
  copy.first_counter = copy.counter;
  copy.redelivered = copy.counter > 0;
  if (queue == kHolding) {
    copy.place = Place::waiting;
    copy.due = now() + content.delay;
  }
  return copy;
}

bool Model::accept(int index, int queue) {
  Copy& from = copies_[index];
  from.targets &= ~(1 << queue);
  from.reached |= 1 << queue;
  if (from.trip == Trip::publish && progress_[from.request].phase != Progress::kDone) {
    ++progress_[from.request].succeeded;
    promise(from.request, queue);
  }
  copies_.push_back(arrival(from, queue));
  return true;
}

bool Model::refuse(int index, int queue) {
  Copy& from = copies_[index];
  from.targets &= ~(1 << queue);
  if (from.trip == Trip::publish && progress_[from.request].phase != Progress::kDone)
    ++progress_[from.request].failed;
  if (from.trip == Trip::redrive) {
    queues_[from.queue].redrive_refusers |= 1 << queue;
    return true;
  }
  from.found_full = from.trip == Trip::release;
  const bool has_source = from.trip != Trip::publish && from.trip != Trip::refused;
  if (declared(queue)[Option::overflow] != kRejectPublishDlx || (has_source && !passes_on(queue)))
    return true;
  if (has_source) from.reached |= 1 << queue;
  Copy& letter = copies_.emplace_back(arrival(from, queue));
  if (has_source) allow_version(letter.lineage);  // docs/reference/dead-letters.md lists this limit
  kill(
      letter, kMaxLength,
      has_source || declared(queue).has(Option::at_least_once) ? Trip::dead_letter : Trip::refused);
  return true;
}

bool Model::end_move(int index, int) {
  Copy& copy = copies_[index];
  const bool stored = copy.reached != 0;
  copy.place = Place::gone;
  if (!alive(copy)) return true;
  if (copy.trip == Trip::release) {
    if (!stored && copy.found_full) copy.place = Place::held;
    return true;
  }
  Queue& source = queues_[copy.queue];
  if (const int number = std::exchange(copy.request, kUnset); number != kUnset) {
    ++(stored ? progress_[number].succeeded : progress_[number].failed);
    if (stored) promise(number, copy.queue);
  }
  if (stored) {
    source.counters.dead_lettered[copy.reason] += copy.trip != Trip::redrive;
  } else if (copy.trip == Trip::forced) {
    copy.place = Place::waiting;
  } else if (copy.trip == Trip::redrive) {
    copy.place = Place::ready;
    copy.kept_counter = 0;
    source.redrive_refusers |= 1 << copy.destination;
  } else if (declared(copy.queue).has(Option::at_least_once)) {
    copy.place = Place::held;
  } else {
    ++source.counters.dropped[copy.reason];
  }
  return true;
}

}  // namespace tarry::scenario
