#include "ctl/move/readers.h"

namespace ctl {

/// Nobody knows how old the counts of the first look are, so that one goes by their rates.
bool Readers::has_grown(Side& side, const Json& queue, const char* counter) const {
  const uint64_t count = stat_of(queue, counter);
  const uint64_t growth = count - std::min(count, std::exchange(side.counts[counter], count));
  uint64_t& own = side.own[counter];
  if (growth <= std::exchange(own, own - std::min(own, growth))) return false;
  return began_at_ || has_rate(queue, counter);
}

void Readers::note_own_get(const QueuePlace& place, bool was_empty) {
  ++histories_[place].there.own[was_empty ? "get_empty" : "get"];
}

void Readers::note(const Survey& there, const Queues& here) {
  now_ = MoveClock::now();
  // The move's shovel is a consumer there, so deliveries and acknowledgements alone prove nothing.
  for (const auto& [place, queue] : there.queues) {
    History& history = histories_[place];
    const auto grew = [&, &one = queue](const char* name) {
      return has_grown(history.there, one, name);
    };
    const bool got = grew("get"), took = grew("get_no_ack"), missed = grew("get_empty"),
               acked = grew("ack"), is_consumed = there.consumers.contains(place);
    if (is_consumed || got || took || missed) history.there.read_at = now_;
    history.was_got_there = history.was_got_there || got;
    if (is_consumed || took || (history.was_got_there && acked)) history.is_worked_on = true;
  }
  for (const auto& [place, queue] : here) {
    History& history = histories_[place];
    const auto grew = [&, &one = queue](const char* name) {
      return has_grown(history.here, one, name);
    };
    const bool got = grew("deliver_get"), missed = grew("get_empty"), acked = grew("ack"),
               is_consumed = number_at(queue, "consumers") > 0;
    if (is_consumed || got || missed) history.here.read_at = now_;
    if (is_consumed || acked) history.is_worked_on = true;
  }
  std::erase_if(histories_, [&](const auto& one) {
    return !there.queues.contains(one.first) && !here.contains(one.first);
  });
  if (!began_at_) began_at_ = now_;
}

const Readers::History& Readers::of(const QueuePlace& place) const {
  static const History kNone;
  const auto found = histories_.find(place);
  return found == histories_.end() ? kNone : found->second;
}

bool Readers::have_switched(const QueuePlace& place) const {
  const History& history = of(place);
  return history.here.read_at > history.there.read_at && !are_there(place) && !is_recent(began_at_);
}

bool Readers::may_be_wait_queue(const Json& queue) const {
  return setting_of(queue, "dead-letter-exchange").is_string() && !have_worked(place_of(queue)) &&
         at_path(queue, "retry_enabled") != true;
}

}  // namespace ctl
