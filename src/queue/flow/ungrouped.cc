#include "queue/flow/ungrouped.h"

namespace tarry {
namespace {

Fetch next_suspect(Lanes& lanes, Suspects& suspects, Pick& pick) {
  while (!suspects.ready().empty()) {
    const uint64_t message = suspects.next();
    pick.lane = &lanes.at(lane_of_message(message));
    const Fetch fetch = lanes.head_at(*pick.lane, position_of_message(message), pick.head);
    if (fetch != Fetch::none) return fetch;
    suspects.follow(*pick.lane, position_of_message(message));  // A peek or a redrive has it.
  }
  return Fetch::none;
}

/// A message that was put back without having been delivered is still new.
Fetch next_new(Lanes& lanes, Lane& lane, bool newest, Head& head) {
  const bool has_fresh = lane.log->fresh_count() > 0;
  if (const auto last = newest && has_fresh ? lane.log->last_fresh() : std::nullopt)
    return lanes.head_at(lane, *last, head);
  const auto is_new = [&](const DueReturns::Entry& one) { return lane.is_new(one); };
  if (const auto due = lane.returns.first_that(is_new, newest))
    return lanes.head_at(lane, position_of(due->position), head, 0, due->due_ms);
  // A peek puts free returns back in one run with new messages. The search gives up after a few.
  Position position;
  uint32_t left = 1024;
  const auto has_new = [&](const RequeuedRuns::Entry& one) {
    for (uint32_t i = 0; !one.redelivered && i < one.run.count && left > 0; ++i, --left) {
      position = nth_of(one.run, newest ? one.run.count - 1 - i : i);
      if (!lane.log->was_delivered(position)) return true;
    }
    return false;
  };
  if (lane.requeued.first_that(has_new, newest)) {
    if (const Fetch fetch = lanes.head_at(lane, position, head); fetch != Fetch::none) return fetch;
  }
  return has_fresh ? Lanes::fresh_head_of(lane, head) : Fetch::none;
}

auto first_requeued_besides(const Suspects& suspects, const Lane& lane) {
  return lane.requeued.first_that([&](const RequeuedRuns::Entry& one) {
    return !suspects.contains(message_id(lane.number, one.run.first));
  });
}

/// The returns by position are due suspects, and retries from a time when the queue had groups.
/// The search gives up after a few.
std::optional<Position> first_packed_return_besides(const Suspects& suspects, const Lane& lane) {
  uint64_t key = lane.returns.packed_from(0);
  for (int left = 128; key != UINT64_MAX && left > 0; --left) {
    if (!suspects.contains(message_id(lane.number, position_of(key)))) return position_of(key);
    key = lane.returns.packed_from(key + 1);
  }
  return std::nullopt;
}

/// Keeps the usual order, but passes over suspects.
Fetch next_besides_suspects(Lanes& lanes, Lane& lane, const Suspects& suspects, Head& head) {
  if (suspects.ready().empty()) return lanes.head_of(lane, head);
  if (const auto packed = first_packed_return_besides(suspects, lane))
    return lanes.head_at(lane, *packed, head);
  if (const auto due = lane.returns.first_by_due())
    return lanes.head_at(lane, position_of(due->position), head, 0, due->due_ms);
  const auto entry = first_requeued_besides(suspects, lane);
  return entry ? lanes.head_at(lane, entry->run.first, head) : Lanes::fresh_head_of(lane, head);
}

/// In the usual order, one bad message whose retry is always due would be every probe.
Fetch next_old_probe(Lanes& lanes, const Suspects& suspects, const Breaker& breaker, Pick& pick) {
  std::vector<std::pair<Lane*, std::optional<Position>>> kinds;
  for (size_t i = lanes.all().size(); i-- > 0;) {
    Lane* lane = lanes.all()[i];
    if (!lane->returns.empty()) kinds.emplace_back(lane, std::nullopt);
    if (const auto entry = first_requeued_besides(suspects, *lane))
      kinds.emplace_back(lane, entry->run.first);
    if (!lane->paced_deliverable()) continue;
    const Position paced = lane->paced->next().run.first;
    if (!suspects.contains(message_id(lane->number, paced))) kinds.emplace_back(lane, paced);
  }
  if (kinds.empty()) return Fetch::none;
  const auto [lane, requeued] = kinds[breaker.kind_to_probe(kinds.size())];
  pick.lane = lane;
  return requeued ? lanes.head_at(*lane, *requeued, pick.head)
                  : next_besides_suspects(lanes, *lane, suspects, pick.head);
}

}  // namespace

Fetch next_ungrouped(Lanes& lanes, Suspects& suspects, const Breaker& breaker, Want want,
                     Pick& pick) {
  if (want == Want::suspect) return next_suspect(lanes, suspects, pick);
  for (size_t i = lanes.all().size(); i-- > 0;) {
    Lane& lane = *(pick.lane = lanes.all()[i]);
    Fetch fetch = Fetch::none;
    if (want != Want::usual) fetch = next_new(lanes, lane, want == Want::newest_new, pick.head);
    if (fetch == Fetch::none && !is_probe(want))
      fetch = next_besides_suspects(lanes, lane, suspects, pick.head);
    if (fetch != Fetch::none) return fetch;
  }
  if (!is_probe(want)) return Fetch::none;
  const Fetch fetch = next_old_probe(lanes, suspects, breaker, pick);
  return fetch != Fetch::none ? fetch : next_ungrouped(lanes, suspects, breaker, Want::usual, pick);
}

}  // namespace tarry
