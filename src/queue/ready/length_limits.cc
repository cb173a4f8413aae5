#include "queue/ready/length_limits.h"

#include <algorithm>

#include "queue/shard/queue_shard_impl.h"

namespace tarry {
namespace {

bool exceeds_limits(const QueueSettings& settings, const Lanes& lanes, uint64_t more,
                    uint64_t more_bytes) {
  return (settings.max_length && lanes.unpaced() + more > *settings.max_length) ||
         (settings.max_length_bytes &&
          lanes.unpaced_bytes() + more_bytes > *settings.max_length_bytes);
}

/// Only the record of a packed message tells its size. Returns false while that is being read.
bool read_packed_size(Lane& lane, const Position& position, std::optional<uint64_t>& body_bytes) {
  const auto packed = lane.packed_from(position_key(position));
  if (!packed || packed->position != position_key(position)) return true;
  Fetched fetched;
  const Fetch fetch = lane.log->read(position, fetched);
  if (fetch == Fetch::ok) body_bytes = fetched.record.body.size();
  return fetch != Fetch::pending;
}

/// The victim is the oldest message of the lowest priority. Returned retries go last.
bool kill_one_victim(Lanes& lanes, DeadLetterStage& dead_letters) {
  std::optional<uint64_t> body_bytes;
  for (Lane* lane : lanes.all()) {
    if (lane->requeued_comes_first(true)) {
      const RequeuedRuns::Entry entry = lane->requeued.front();
      if (!read_packed_size(*lane, entry.run.first, body_bytes)) return false;
      (void)lane->requeued.take_front(body_bytes);  // Sizes within a run are estimates.
      lane->log->take_back(entry.run.first);
      dead_letters.kill_undelivered(*lane, entry.run.first, DeathReason::maxlen, entry.counter);
      return true;
    }
    if (lane->log->fresh_count() == 0) continue;
    Fetched fetched;
    if (lane->log->peek(fetched) != Fetch::ok) return false;
    lane->log->take();
    dead_letters.kill_undelivered(*lane, fetched.position, DeathReason::maxlen, fetched.counter);
    return true;
  }
  for (Lane* lane : lanes.all()) {
    if (lane->returns.empty()) continue;
    const DueReturns::Entry entry = lane->returns.front();
    if (!read_packed_size(*lane, entry.position, body_bytes)) return false;
    lane->returns.take_front(body_bytes);
    lane->log->take_back(entry.position);
    dead_letters.kill_undelivered(*lane, entry.position, DeathReason::maxlen, entry.counter);
    return true;
  }
  return false;
}

}  // namespace

bool would_overflow(const QueueSettings& settings, const Lanes& lanes, uint64_t body_bytes,
                    uint64_t count) {
  return exceeds_limits(settings, lanes, count, body_bytes);
}

void drop_overflow(QueueContext& queue, Lanes& lanes, WorkShare& work,
                   DeadLetterStage& dead_letters) {
  while (exceeds_limits(queue.settings(), lanes, 0, 0)) {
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
