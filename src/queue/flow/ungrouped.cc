#include "queue/flow/ungrouped.h"

namespace tarry {
namespace {

/// Suspects take turns by lane and position, beginning behind the one that has failed last.
Fetch next_suspect(Lanes& lanes, uint64_t last_failed, Pick& pick) {
  const auto last = std::pair(lane_of_message(last_failed), position_of_message(last_failed));
  std::optional<std::tuple<bool, uint8_t, Position>> best;
  const auto offer = [&](const Lane& lane, Place place, CameBack::Key from) {
    const auto suspect = lane.came_back().first(place, kSuspects, from);
    if (!suspect) return;
    const std::tuple one(std::pair(lane.number, suspect->run.first) <= last, lane.number,
                         suspect->run.first);
    if (!best || one < *best) best = one;
  };
  for (const Lane* lane : lanes.all()) {
    for (const Place place : {Place::due, Place::requeued, Place::paced}) {
      for (const uint64_t order : {ReadyRun::kUrgent, ReadyRun::kByPosition}) {
        offer(*lane, place, {order, 0});
        offer(*lane, place, {order, position_key(last.second) + 1});
      }
    }
  }
  if (!best) return Fetch::none;
  pick.lane = &lanes.at(std::get<uint8_t>(*best));
  return pick.lane->head_at(std::get<Position>(*best), pick.head);
}

Fetch next_new(Lane& lane, bool newest, Head& head) {
  const bool has_fresh = lane.log->fresh_count() > 0;
  if (const auto last = newest && has_fresh ? lane.log->last_fresh() : std::nullopt)
    return lane.head_at(*last, head);
  const CameBack& back = lane.came_back();
  for (const Place place : {Place::due, Place::requeued}) {
    if (const auto one = newest ? back.last(place, Past::none) : back.first(place, kNew))
      return lane.head_at(one->run.first, head);
  }
  return has_fresh ? lane.fresh_head(head) : Fetch::none;
}

/// In the usual order, one bad message whose retry is always due would be every probe.
Fetch next_old_probe(Lanes& lanes, const Breaker& breaker, Pick& pick) {
  if (has_ready_newcomer(lanes, breaker)) {
    pick.lane = &lanes.at(lane_of_message(*breaker.newcomer()));
    return pick.lane->head_at(position_of_message(*breaker.newcomer()), pick.head);
  }
  std::vector<std::pair<Lane*, Position>> kinds;
  for (size_t i = lanes.all().size(); i-- > 0;) {
    Lane* lane = lanes.all()[i];
    for (const auto& one :
         {lane->came_back().first(Place::due, kNoSuspects),
          lane->came_back().first(Place::requeued, kNoSuspects), lane->next_paced(kNoSuspects)}) {
      if (one) kinds.emplace_back(lane, one->run.first);
    }
  }
  if (kinds.empty()) return Fetch::none;
  const auto [lane, position] = kinds[breaker.kind_to_probe(kinds.size())];
  return (pick.lane = lane)->head_at(position, pick.head);
}

}  // namespace

bool has_ready_newcomer(const Lanes& lanes, const Breaker& breaker) {
  const auto message = breaker.newcomer();
  const Lane* lane = message ? lanes.find(lane_of_message(*message)) : nullptr;
  const auto ready = lane ? lane->came_back().find(position_of_message(*message)) : std::nullopt;
  return ready && ready->past == Past::delivered && ready->place != Place::paced;
}

Fetch next_ungrouped(Lanes& lanes, const Suspects& suspects, const Breaker& breaker, Want want,
                     Pick& pick) {
  if (want == Want::suspect) return next_suspect(lanes, suspects.last_failed(), pick);
  for (size_t i = lanes.all().size(); i-- > 0;) {
    Lane& lane = *(pick.lane = lanes.all()[i]);
    Fetch fetch = Fetch::none;
    if (want != Want::usual) fetch = next_new(lane, want == Want::newest_new, pick.head);
    if (fetch == Fetch::none && !is_probe(want)) fetch = lane.head(pick.head, kNoSuspects);
    if (fetch != Fetch::none) return fetch;
  }
  if (!is_probe(want)) return Fetch::none;
  const Fetch fetch = next_old_probe(lanes, breaker, pick);
  return fetch != Fetch::none ? fetch : next_ungrouped(lanes, suspects, breaker, Want::usual, pick);
}

}  // namespace tarry
