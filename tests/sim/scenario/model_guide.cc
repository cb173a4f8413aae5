// What the queues hold at the end of a round tells much about the order of its moves. These are
// guesses and not rules: they only leave out orders, and the checker also searches without them.
#include <algorithm>
#include <tuple>

#include "sim/scenario/model.h"

namespace tarry::scenario {
namespace {

/// Ignores the headers that change while a message stays in one queue.
bool is_same_letter(const Message& a, const Message& b) {
  return std::tie(a.id, a.delay, a.deaths, a.route) == std::tie(b.id, b.delay, b.deaths, b.route);
}

bool has_letter(const std::vector<Received>& seen, const Message& letter) {
  return std::ranges::any_of(
      seen, [&](const Received& one) { return is_same_letter(one.message, letter); });
}

}  // namespace

/// A clean stop keeps every change, so the start after it shows what has moved before it.
const Round& Model::guide() const {
  const auto& rounds = catalog_->history.rounds;
  const bool stops = round().ending && !round().crashes() && round_ + 1 < rounds.size();
  return rounds[stops ? round_ + 1 : round_];
}

bool Model::has_guide() const {
  int moves = 0;
  bool has_contents = false;
  for (int queue = 0; queue < kQueues; ++queue) {
    const Counters& all = guide().counters[queue];
    for (int reason = 0; reason < kReasons; ++reason)
      moves += all.dead_lettered[reason] + all.dropped[reason];
    has_contents |= !guide().contents[queue].empty();
  }
  return has_contents && moves > 1;
}

/// Returns what the queue will hold and does not have yet, from its head on. Returns nothing if it
/// has a ready message that it will not hold and cannot lose.
std::optional<Model::Awaited> Model::awaited(int queue) const {
  Awaited letters;
  for (const Received& seen : guide().contents[queue]) letters.push_back(&seen.message);
  for (const Copy& copy : copies_) {
    if (copy.queue != queue || !alive(copy) || copy.place >= Place::leaving) continue;
    const auto found = std::ranges::find_if(
        letters, [&](const Message* letter) { return is_same_letter(*letter, message(copy)); });
    if (found != letters.end()) {
      letters.erase(found);
    } else if (copy.place == Place::ready && !may_be_redriven(copy) &&
               !has_letter(guide().contents[queue], message(copy)) &&
               !may_pass_through(queue, message(copy))) {
      return std::nullopt;
    }
  }
  return letters;
}

/// Returns false if the copy would have to enter a queue and wait for a TTL within this round.
bool Model::expires_in_time(const Copy& copy, const Message& letter) const {
  if (round().ending || message(copy).ttl == 0) return true;
  return std::ranges::all_of(letter.deaths, [&](const Death& death) {
    if (death.reason != kExpired || death.queue == copy.queue) return true;
    return setting(death.queue, Option::ttl) == 0 ||
           std::ranges::any_of(message(copy).deaths, [&](const Death& past) {
             return past.queue == death.queue && past.reason == kExpired;
           });
  });
}

/// Returns true if some copy may still move on and turn into that letter.
bool Model::has_source(const Message& letter) const {
  return is_unsent(letter) || std::ranges::any_of(copies_, [&](const Copy& copy) {
           if (!may_become(copy, letter) || !expires_in_time(copy, letter)) return false;
           return copy.place >= Place::leaving || copy.queue == kHolding || may_be_redriven(copy) ||
                  std::ranges::contains(letter.deaths, copy.queue, &Death::queue);
         });
}

/// Returns true if a redrive has yet to choose its messages from the queue.
bool Model::awaits_plan(int queue) const {
  const RedrivePlan& plan = definition(queue).redrive;
  return (plan.step != 0 && plan.matched == kUnset) || is_under_way(Action::redrive, queue);
}

bool Model::may_be_redriven(const Copy& copy) const {
  return awaits_plan(copy.queue) ||
         (definition(copy.queue).redrive.step != 0 &&
          (copy.place != Place::ready || redrive_covers(copy.queue, copy)));
}

/// Returns true if the letter may enter the queue and be gone by the end of the round.
bool Model::may_pass_through(int queue, const Message& letter) const {
  const Counters& all = guide().counters[queue];
  const Gauges& figures = guide().gauges[queue];
  const auto deaths = [&](int reason) { return all.dead_lettered[reason] + all.dropped[reason]; };
  if (deaths(kExpired) > 0 || (deaths(kMaxLength) > 0 && !rejects_when_full(queue))) return true;
  if (round().ending &&
      (!letter.persistent || !durable(queue) || setting(queue, Option::max_length) != kNever ||
       setting(queue, Option::max_bytes) != kNever))
    return true;
  if (!figures.exists || figures.dead_lettering > 0 ||
      std::ssize(guide().contents[queue]) != figures.ready)
    return true;
  if (awaits_plan(queue) || is_removal_under_way(queue) || is_under_way(Action::purge_group, queue))
    return true;
  return std::ranges::any_of(round().deliveries,
                             [&](const auto& seen) { return has_letter(seen.second, letter); }) ||
         std::ranges::any_of(round().requests,
                             [&](const Request& sent) { return has_letter(sent.got, letter); });
}

/// Removes the arrivals that do not fit what their queue will hold. Returns false if no order of
/// the remaining events is likely to lead there.
bool Model::follow_contents(Events& events) const {
  std::array<Awaited, kQueues> letters;
  for (int queue = 0; queue < kQueues; ++queue) {
    std::optional<Awaited> missing = awaited(queue);
    if (!missing) return false;
    letters[queue] = std::move(*missing);
    if (!std::ranges::all_of(letters[queue], [&](const Message* one) { return has_source(*one); }))
      return false;
  }
  bool is_lost = false;
  const size_t removed = std::erase_if(events, [&](const Event& event) {
    const int queue = event.second;
    if (event.run != &Model::accept || queue == kHolding) return false;
    const Copy& copy = copies_[event.first];
    const Message letter = rewritten(copy);
    const int top = declared(queue).get(Option::priorities, 0);
    bool overtakes = false;
    for (const Message* next : letters[queue]) {
      if (is_same_letter(*next, letter)) return overtakes;
      overtakes |= std::min(next->priority, top) == std::min(letter.priority, top);
    }
    if (may_pass_through(queue, letter)) return false;
    is_lost |= !rejects_when_full(queue, copy);
    return true;
  });
  // An arrival is required, so the broker is not at rest while one is held back.
  return !is_lost &&
         (removed == 0 || round().ending || std::ranges::any_of(events, &Event::required));
}

}  // namespace tarry::scenario
