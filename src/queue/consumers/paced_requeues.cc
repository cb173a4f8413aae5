#include "queue/consumers/paced_requeues.h"

#include <algorithm>
#include <utility>

#include "queue/shard/queue_shard_impl.h"

namespace tarry {
namespace {

constexpr uint64_t kPacedPerCheck = 100;
constexpr uint64_t kPacedLogMs = 10'000;

}  // namespace

void PacedRequeues::requeue(Lane& lane, const Run& run, uint32_t counter, uint64_t body_bytes) {
  if (!lane.is_pacing() || !lane.has_paced()) lane.allow_paced(0);
  lane.put_back({.run = run, .counter = counter, .place = Place::paced, .body_bytes = body_bytes});

  unlogged_ += run.count;
  if (queue_.now_ms() < last_log_ms_ + kPacedLogMs) return;
  last_log_ms_ = queue_.now_ms();
  queue_.home.impl().log->warn(
      "{}: the disk is full or writes to it fail, so {} message(s) were requeued without delay and "
      "without counting the attempt; their redeliveries are paced",
      queue_.label(), std::exchange(unlogged_, 0));
}

/// A requeue that was counted just before the store noticed the failure waits for a write that may
/// take hours, and blocks the messages behind it. It continues with its previous counter instead.
void PacedRequeues::pace_unstored_requeues(Lane& lane) {
  const CameBack& back = lane.came_back();
  const bool packed_too = !queue_.store.passed(back.counters_ticket());
  for (auto one = back.from(0, packed_too); one; one = back.from(one->end_key(), packed_too)) {
    if (queue_.store.passed(one->ticket)) continue;
    const uint64_t body_bytes = lane.take(one->run.first, {}, one->run.count)->body_bytes;
    requeue(lane, one->run, one->counter - 1, body_bytes);
  }
}

void PacedRequeues::check_disk() {
  const bool refuses = queue_.disk_refuses();
  uint64_t paced_lanes = 0;
  for (Lane* lane : lanes_.all()) {
    if (refuses && queue_.waits_for_barrier()) pace_unstored_requeues(*lane);
    if (!refuses) lane->allow_paced(std::nullopt);
    if (lane->has_paced()) ++paced_lanes;
  }
  if (!refuses || paced_lanes == 0) return;
  // Other messages go first, or a slow consumer would never reach them. They run out, because the
  // queue accepts no publishes now.
  const uint64_t share =
      lanes_.unpaced() > 0 ? 0 : std::max<uint64_t>(kPacedPerCheck / paced_lanes, 1);
  for (Lane* lane : lanes_.all()) lane->allow_paced(share);
  queue_.watch_disk();
}

}  // namespace tarry
