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
  lane.log->requeue(run, counter, false);
  if (!lane.paced) lane.paced = std::make_unique<PacedRuns>();
  lane.paced->add({run, counter, true, body_bytes, 0});
  expiry_.watch_requeued(lane, run);
  queue_.watch_disk();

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
  for (const RequeuedRuns::Entry& entry : lane.requeued.take_unstored(queue_.store))
    requeue(lane, entry.run, entry.counter - 1, entry.body_bytes);
}

void PacedRequeues::check_disk() {
  const bool refuses = queue_.disk_refuses();
  uint64_t paced_lanes = 0;
  for (Lane* lane : lanes_.all()) {
    if (refuses && queue_.waits_for_barrier()) pace_unstored_requeues(*lane);
    if (!lane->paced) continue;
    if (!refuses) lane->paced->allow_all();
    if (lane->paced->in_use()) ++paced_lanes;
  }
  if (!refuses || paced_lanes == 0) return;
  // Other messages go first, or a slow consumer would never reach them. They run out, because the
  // queue accepts no publishes now.
  const uint64_t share =
      lanes_.unpaced() > 0 ? 0 : std::max<uint64_t>(kPacedPerCheck / paced_lanes, 1);
  for (Lane* lane : lanes_.all()) {
    if (lane->paced) lane->paced->allow(share);
  }
  queue_.watch_disk();
}

}  // namespace tarry
