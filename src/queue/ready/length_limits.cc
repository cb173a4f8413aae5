#include "queue/ready/length_limits.h"

#include <algorithm>

#include "queue/shard/queue_shard_impl.h"

namespace tarry {
namespace {

/// Only its record tells the size of a packed message. Returns false while that is being read.
bool kill_came_back(Lane& lane, const ReadyRun& victim, DeadLetterStage& dead_letters) {
  Fetched fetched;
  const Fetch fetch = victim.packed ? lane.log->read(victim.run.first, fetched) : Fetch::none;
  if (fetch == Fetch::pending) return false;
  lane.take(victim.run.first,
            fetch == Fetch::ok ? std::optional(fetched.record.body.size()) : std::nullopt);
  dead_letters.end_undelivered(lane, victim.run.first, EndCause::maxlen, victim.counter);
  return true;
}

/// The victim is the oldest message of the lowest priority. Due retries go last.
bool kill_one_victim(Lanes& lanes, DeadLetterStage& dead_letters) {
  for (Lane* lane : lanes.all()) {
    if (const auto requeued = lane->requeued_before_fresh(true))
      return kill_came_back(*lane, *requeued, dead_letters);
    if (lane->log->fresh_count() == 0) continue;
    Fetched fetched;
    if (lane->log->peek(fetched) != Fetch::ok) return false;
    lane->log->take();
    dead_letters.end_undelivered(*lane, fetched.position, EndCause::maxlen, fetched.counter);
    return true;
  }
  for (Lane* lane : lanes.all()) {
    if (const auto due = lane->came_back().first(Place::due))
      return kill_came_back(*lane, *due, dead_letters);
  }
  return false;
}

}  // namespace

Length excess_of(const QueueSettings& settings, const Length& length) {
  const auto above = [](uint64_t amount, std::optional<uint64_t> limit) {
    return amount - std::min(amount, limit.value_or(amount));
  };
  return {above(length.count, settings.max_length),
          above(length.body_bytes, settings.max_length_bytes)};
}

void drop_overflow(QueueContext& queue, Lanes& lanes, const Length& waiting, WorkShare& work,
                   DeadLetterStage& dead_letters) {
  while (would_overflow(queue.settings(), lanes, waiting) && lanes.unpaced() > 0) {
    const uint64_t bytes_before = lanes.unpaced_bytes();
    if (!dead_letters.has_room()) {
      const uint64_t count = work.take_arrivals();
      return queue.home.impl().gate.slow_down(
          count, count * bytes_before / std::max<uint64_t>(lanes.unpaced(), 1));
    }
    if (!work.may_step() || !kill_one_victim(lanes, dead_letters)) return;
    work.count_steps(1, bytes_before - lanes.unpaced_bytes());
  }
}

}  // namespace tarry
