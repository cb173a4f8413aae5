#include "sim/scenario/model.h"

#include <algorithm>
#include <string_view>

#include "sim/sim_random.h"

namespace tarry::scenario {
namespace {

constexpr size_t kFirstCombinations = 4;
constexpr int kHeldRetryMsMax = 10'100;

template <class Range>
void add_to_hash(size_t& hash, const Range& values) {
  static_assert(std::has_unique_object_representations_v<typename Range::value_type>);
  const std::string_view bytes(reinterpret_cast<const char*>(values.data()),
                               values.size() * sizeof(values[0]));
  hash = hash * 0x9E3779B97F4A7C15 + std::hash<std::string_view>{}(bytes);
}

/// The broker tends to finish one kind of work before the next, so most orders prefer some kinds.
/// In some, each target of a move is a kind of its own, because it may be on another shard. Some
/// take each optional event either at once or last, as chance would rarely skip it many times.
void shuffle(std::vector<Model::Event>& events, uint64_t attempt, uint64_t state) {
  sim::Random random(attempt ^ state);
  for (size_t i = 1; i < events.size() && attempt % 2 == 0; ++i)
    std::swap(events[i], events[random.below(i + 1)]);
  const auto draw = [&](const Model::Event& event, bool by_object) {
    const auto object = static_cast<uint64_t>(by_object ? event.second + 2 : 0);
    return sim::Random((attempt << 8 | event.group) ^ object << 48).next();
  };
  std::ranges::stable_sort(events, {}, [&](const Model::Event& event) {
    const int turn = event.required || attempt % 5 >= 2 ? 0 : draw(event, true) % 2 == 0 ? -1 : 1;
    return std::pair(turn, attempt % 3 == 0 ? 0 : draw(event, attempt % 11 < 4));
  });
}

}  // namespace

Model::Model(Catalog& catalog) : catalog_(&catalog) {
  for (int queue = 0; queue <= kQueues; ++queue) queues_[queue].definition.queue = queue;
  queues_[kHolding].definition.life = 1;
}

size_t Model::hash() const {
  size_t hash = (round_ * 1024 + deliveries_left_) * 2 + in_order_;
  if (guided_) hash = ~hash;
  add_to_hash(hash, queues_);
  add_to_hash(hash, rules_);
  add_to_hash(hash, stored_rules_);
  add_to_hash(hash, copies_);
  add_to_hash(hash, consumers_);
  add_to_hash(hash, gates_);
  add_to_hash(hash, progress_);
  add_to_hash(hash, unwritten_);
  add_to_hash(hash, unwritten_definitions_);
  return hash;
}

int Model::count(int queue, Place place) const {
  return static_cast<int>(std::count_if(
      copies_.begin(), copies_.end(), [&](const Copy& copy) { return is_in(copy, queue, place); }));
}

int Model::consumer_count(int queue) const {
  return static_cast<int>(std::count_if(consumers_.begin(), consumers_.end(),
                                        [&](const Consumer& c) { return c.queue == queue; }));
}

int Model::expiry(const Copy& copy) const {
  const int own = message(copy).ttl;
  // The queue's TTL is the longest that it has had since the arrival (retry-spec 26).
  int ttl = setting(copy.queue, Option::ttl);
  const std::vector<int>& earlier = earlier_ttls(copy.queue);
  for (int era = copy.era; era < std::ssize(earlier); ++era) ttl = std::max(ttl, earlier[era]);
  if (own != kUnset) ttl = std::min(ttl, own);
  return ttl == kNever || copy.queue == kHolding ? kNever : copy.since + ttl;
}

int Model::unused_until(int queue) const {
  const int expires = setting(queue, Option::expires);
  return expires == kNever || consumer_count(queue) > 0 ? kNever
                                                        : queues_[queue].last_use + expires;
}

bool Model::contradicts(const std::function<std::string()>& expectation) const {
  if (round_ == catalog_->explained_round) catalog_->expected.push_back(expectation());
  return false;
}

bool Model::any_successor(const Visit& visit) const {
  std::optional<Events> offered = events();
  if (!offered) return false;
  Events& possible = *offered;
  if (catalog_->shuffle != 0) shuffle(possible, catalog_->shuffle, hash());
  const bool at_rest = std::none_of(possible.begin(), possible.end(),
                                    [](const Event& event) { return event.required; });
  if (at_rest && !round().ending && figures_match() && all_seen_is_explained() &&
      contents_match()) {
    if (Model next = *this; next.begin_next_round() && visit(next)) return true;
  }
  const bool may_end = round().ending && all_seen_is_explained();
  // Attempts differ in how far they let the broker get before it ends.
  const uint64_t patience = uint64_t{1} << (catalog_->shuffle % 7);
  if (may_end && sim::Random(catalog_->shuffle ^ hash()).below(patience) == 0 &&
      any_restart(visit, kFirstCombinations))
    return true;
  for (const Event& event : possible) {
    Choices choices;
    do {
      if (Model next = *this; next.apply(event, choices) && visit(next)) return true;
    } while (choices.advance());
  }
  return may_end && any_restart(visit, SIZE_MAX);
}

std::optional<Model::Events> Model::events() const {
  Events events;
  const auto end_group = [&events](int group) {
    for (auto it = events.rbegin(); it != events.rend() && it->group == 0; ++it) it->group = group;
  };
  for (int copy = 0; copy < std::ssize(copies_); ++copy) {
    offer_move(copy, events);
    end_group(copies_[copy].queue + 2);
  }
  for (int queue = 0; queue <= kQueues; ++queue) {
    if (exists(queue)) offer_queue(queue, events);
    end_group(queue + 2 * kQueues);
  }
  for (int number = 0; number < std::ssize(progress_); ++number) offer_request(number, events);

  if (in_order_) events = first_in_line(events);
  if (guided_ && !follow_contents(events)) return std::nullopt;

  // If the position of an event among the others cannot matter, the search takes it first.
  bool stable = !round().ending;  // no queue or binding comes or goes, and no move is undone
  bool calm = true;               // in addition, no client does anything
  for (int number = 0; number < std::ssize(progress_); ++number) {
    if (progress_[number].phase == Progress::kDone) continue;
    const Action action = request(number).step.action;
    calm = false;
    stable = stable && action >= Action::publish && action < Action::list_waiting;
  }
  for (int queue = 0; queue < kQueues; ++queue) {
    stable = stable && round().gauges[queue].exists == exists(queue) &&
             definition(queue).redrive.step == 0;
  }
  calm = calm && stable;
  for (const Consumer& consumer : consumers_) calm = calm && !consumer.closed;
  const auto passive = [this](int queue) {
    const bool has_gates = grouped(queue) || flow_setting(queue, Option::breaker) != kUnset;
    return consumer_count(queue) == 0 && !has_gates &&
           setting(queue, Option::max_length) == kNever &&
           setting(queue, Option::max_bytes) == kNever;
  };
  for (const Event& event : events) {
    if ((stable || (in_order_ && !round().ending)) && event.required &&
        (event.run == &Model::route || event.run == &Model::end_move) &&
        !has_unsure_count(copies_[event.first]) &&
        !(round().starts_broker && copies_[event.first].trip == Trip::forced))
      return Events{event};
    if (!calm || !event.required) continue;
    if (event.run == &Model::die && passive(copies_[event.first].queue) && !round().starts_broker)
      return Events{event};
    if (event.run == &Model::come_due && passive(copies_[event.first].queue) &&
        expiry(copies_[event.first]) > now())
      return Events{event};
    if (event.run == &Model::accept && passive(event.second) && progress_.empty())
      return Events{event};
  }
  return events;
}

Model::Events Model::first_in_line(const Events& events) const {
  const auto arrives = [](const Event& e) {
    return e.run == &Model::accept || e.run == &Model::refuse;
  };
  const auto precedes = [&](const Event& a, const Event& b) {
    const bool arrivals = arrives(a) && arrives(b);
    const bool departures = a.run == b.run && (a.run == &Model::die || a.run == &Model::redrive);
    if ((!arrivals && !departures) || a.second != b.second) return false;
    const Copy &x = copies_[a.first], &y = copies_[b.first];
    if (x.queue != y.queue || x.trip != y.trip) return false;
    if (arrivals) return x.departure < y.departure;
    if (a.run == &Model::redrive && x.priority != y.priority) return x.priority > y.priority;
    return x.order < y.order &&
           std::tie(x.priority, x.due, x.taken, x.era) ==
               std::tie(y.priority, y.due, y.taken, y.era) &&
           message(x).ttl == message(y).ttl;
  };
  Events first;
  for (const Event& event : events) {
    if (std::ranges::none_of(events, [&](const Event& other) { return precedes(other, event); }))
      first.push_back(event);
  }
  return first;
}

/// The copies that begin to move with one event share a number.
void Model::number_departures() {
  std::array<int, kQueues + 1> last{};
  for (Copy& copy : copies_) {
    if (!moving(copy)) copy.departure = 0;
    if (copy.departure > 0) last[copy.queue] = std::max(last[copy.queue], copy.departure);
  }
  for (Copy& copy : copies_) {
    if (moving(copy) && copy.queue != kUnset && copy.departure == 0)
      copy.departure = last[copy.queue] + 1;
  }
}

bool Model::Choices::advance() {
  used = 0;
  while (!taken_of.empty() && ++taken_of.back().first == taken_of.back().second)
    taken_of.pop_back();
  return !taken_of.empty();
}

int Model::choose(int count) {
  if (choices_->used == choices_->taken_of.size()) choices_->taken_of.emplace_back(0, count);
  return choices_->taken_of[choices_->used++].first;
}

bool Model::apply(const Event& event, Choices& choices) {
  const std::optional<Model> before = at_risk_ ? std::optional(*this) : std::nullopt;
  promised_ = before_sorting_ = false;
  rests_.reset();
  choices_ = &choices;
  if (!(this->*event.run)(event.first, event.second)) return false;
  std::erase_if(copies_, [](const Copy& copy) { return copy.place == Place::gone; });
  if (in_order_) number_departures();
  keep_backlogs();
  std::sort(copies_.begin(), copies_.end());
  for (int queue = 0; queue < kQueues; ++queue) {
    choose_active_consumer(queue);
    // Turning retries on creates the companion anew (retry-spec 44).
    if (!retries(queue)) queues_[queue].companion_removed = 0;
    update_gates(queue);
  }
  if (before) note_unwritten(*before);
  forget_uncounted();
  return round_ == catalog_->explained_round || can_reach_figures();
}

bool Model::all_seen_is_explained() const {
  for (int number = 0; number < std::ssize(progress_); ++number) {
    if (request(number).answer && progress_[number].phase != Progress::kDone) return false;
  }
  return deliveries_left_ == 0;
}

Gauges Model::gauges(int queue) const {
  if (!exists(queue)) return {};
  int next_due = kNever;
  bool retry_waits = false;  // beside a retry, the expiry of a halted message counts too
  for (const Copy& copy : copies_) {
    if (!is_in(copy, queue, Place::waiting)) continue;
    next_due = std::min({next_due, copy.due, expiry(copy)});
    retry_waits |= copy.due != kHalted;
  }
  return {1,
          count(queue, Place::ready),
          count(queue, Place::out),
          count(queue, Place::waiting),
          count(queue, Place::held),
          consumer_count(queue),
          retry_waits ? next_due : 0,
          definition(queue).redrive.step != 0,
          retries(queue),
          has_companion(queue),
          queues_[queue].rule == 0 ? kUnset : catalog_->steps[queues_[queue].rule].queue,
          flow_gauges(queue)};
}

bool Model::figures_match() const {
  for (int queue = 0; queue <= kQueues; ++queue) {
    const Counters& counters = queues_[queue].counters;
    // A start repeats the end of some moves, and counts them again.
    const bool counters_match = round().starts_broker || counters == round().counters[queue];
    if (counters_match && gauges(queue) == round().gauges[queue]) continue;
    return contradicts(
        [&] { return queue_name(queue) + ": " + describe(gauges(queue), counters); });
  }
  std::set<int> running;
  for (const Consumer& consumer : consumers_) running.insert(consumer.id);
  return running == round().consumers ||
         contradicts([] { return "other consumers to be running"; });
}

bool Model::contents_match() const {
  for (int queue = 0; queue < kQueues; ++queue) {
    if (round().contents[queue].empty()) continue;
    Model looking = *this;
    for (const Received& seen : round().contents[queue]) {
      const std::vector<int> next = looking.heads(queue);
      const bool found = std::any_of(next.begin(), next.end(), [&](int head) {
        const Copy untouched = looking.copies_[head];
        if (looking.hand_out(looking.copies_[head], kOperator, &seen, true)) return true;
        looking.copies_[head] = untouched;
        return false;
      });
      if (!found) return false;
    }
  }
  return true;
}

/// Returns false early if more has happened than the round's counters will show, or if a message
/// that is still to be seen has died too often.
bool Model::can_reach_figures() const {
  for (const Consumer& consumer : consumers_) {
    const auto seen = round().deliveries.find(consumer.id);
    if (seen == round().deliveries.end()) continue;
    for (size_t i = consumer.delivered; i < seen->second.size(); ++i) {
      if (!may_become(seen->second[i].message)) return false;
    }
  }
  if (round().ending) return true;
  for (const auto& contents : round().contents) {
    for (const Received& seen : contents) {
      if (!may_become(seen.message)) return false;
    }
  }
  const bool declares =
      std::any_of(round().requests.begin(), round().requests.end(),
                  [](const Request& r) { return r.step.action == Action::declare; });
  for (int queue = 0; queue < kQueues && !declares && !round().starts_broker; ++queue) {
    const Counters &so_far = queues_[queue].counters, &all = round().counters[queue];
    if (!round().gauges[queue].exists) continue;
    if (so_far.redelivered > all.redelivered || so_far.postponed > all.postponed) return false;
    for (int reason = 0; reason < kReasons; ++reason) {
      if (so_far.dead_lettered[reason] > all.dead_lettered[reason] ||
          so_far.dropped[reason] > all.dropped[reason])
        return false;
    }
  }
  return true;
}

bool Model::is_unsent(const Message& later) const {
  for (int number = 0; number < std::ssize(progress_); ++number) {
    for (const Publish& publish : request(number).publishes) {
      if (progress_[number].phase == 0 && publish.message.id == later.id) return true;
    }
  }
  return false;
}

bool Model::may_become(const Copy& copy, const Message& later) const {
  const auto has_died = [&](int queue, int reason) {
    return std::any_of(later.deaths.begin(), later.deaths.end(),
                       [&](const Death& d) { return d.queue == queue && d.reason == reason; });
  };
  const Message& now = message(copy);
  if (now.id != later.id || (copy.trip == Trip::dead_letter && !has_died(copy.queue, copy.reason)))
    return false;
  return std::all_of(now.deaths.begin(), now.deaths.end(),
                     [&](const Death& d) { return has_died(d.queue, d.reason); });
}

bool Model::may_become(const Message& later) const {
  return is_unsent(later) ||
         std::ranges::any_of(copies_, [&](const Copy& copy) { return may_become(copy, later); });
}

int Model::next_deadline() const {
  int next = kNever;
  for (const Copy& copy : copies_) {
    if (!alive(copy) || copy.place == Place::out) continue;
    next = std::min(next, copy.place == Place::held ? copy.try_by : expiry(copy));
    if (copy.place == Place::waiting) next = std::min(next, copy.due);
  }
  for (int queue = 0; queue < kQueues; ++queue) next = std::min(next, unused_until(queue));
  return next;
}

bool Model::begin_next_round() {
  const auto& rounds = catalog_->history.rounds;
  for (Copy& copy : copies_) {
    if (copy.place != Place::held) continue;
    copy.try_by = some_target_takes(copy) ? std::min(copy.try_by, now() + kHeldRetryMsMax) : kNever;
  }
  const int deadline = round().ending ? kNever : next_deadline();
  for (int queue = 0; queue < kQueues && !round().ending && round_ + 1 < rounds.size(); ++queue) {
    update_gates(queue, true);
    review_workers(queue);
    const int until = rounds[round_ + 1].now - 1;
    if (Events events; until > now() && offer_deliveries(queue, until, events))
      return contradicts([&] { return "a delivery by " + std::to_string(until); });
  }
  if (++round_ == rounds.size()) return true;
  if (deadline < now()) {
    --round_;
    return contradicts([&] { return "a delay or a TTL to end at " + std::to_string(deadline); });
  }
  in_order_ = guided_ = false;
  progress_.assign(round().requests.size(), {});
  for (const auto& [consumer, deliveries] : round().deliveries)
    deliveries_left_ += static_cast<int>(deliveries.size());
  for (Consumer& consumer : consumers_) consumer.delivered = 0;
  for (Queue& queue : queues_) {
    queue.counters = {};
    queue.publishes = queue.deleted = 0;
    if (round().starts_broker) queue.last_use = queue.redrive_next = now();
  }
  for (Copy& copy : copies_) copy.request = kUnset;
  for (int queue = 0; queue < kQueues; ++queue) update_gates(queue);
  at_risk_ = crash_is_near();
  if (!unwritten_.empty() || !unwritten_definitions_.empty()) return true;
  std::erase_if(copies_, [this](const Copy& copy) { return !alive(copy); });
  // From here on, each copy reaches the disk independently of the others.
  for (int i = 0; i < std::ssize(copies_); ++i) copies_[i].lineage = -1 - i;
  return true;
}

}  // namespace tarry::scenario
