// Handles returns that the disk cannot store (retry-rules 28), and watches the disk on behalf of
// requests that wait for it. docs/full-disk.md describes the behaviour.
#include <algorithm>
#include <utility>

#include "queue/queue_actor.h"
#include "queue/queue_shard_impl.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

constexpr uint64_t kPacedPerCheck = 100;
constexpr uint64_t kPacedLogMs = 10'000;

}  // namespace

bool QueueActor::disk_refuses() const {
  return identity_.durable && store_.store().refuses_appends();
}

/// Returns the file and the cause if one of the queue's logs cannot be read, and "" otherwise.
std::string_view QueueActor::read_failure() const {
  for (const auto& lane : lanes_) {
    if (lane && !lane->log->read_failure().empty()) return lane->log->read_failure();
  }
  return {};
}

/// Returns the error for a request that cannot proceed, if the disk explains why.
std::optional<PeerError> QueueActor::disk_error() const {
  if (const std::string_view failure = read_failure(); !failure.empty()) {
    return PeerError::soft(506, text_of(": ").append(failure));
  }
  if (!store_.store().refuses_appends()) return std::nullopt;
  return PeerError::soft(506, text_of(": the disk is full or writes to it fail"));
}

/// Requeues a delivery with the counter that it had, and writes nothing. The delivery limit cannot
/// end a loop of such returns, so check_disk() paces them.
void QueueActor::requeue_paced(Lane& lane, const Run& run, uint32_t counter, uint64_t body_bytes) {
  lane.log->requeue(run, counter, false);
  if (!lane.paced) lane.paced = std::make_unique<PacedRuns>();
  lane.paced->add({run, counter, true, body_bytes, 0});
  check_expiry_later(lane, run, kExpiresRequeued, 0);
  watch_disk();

  paced_since_log_ += run.count;
  if (now_floor_ms_ < last_paced_log_ms_ + kPacedLogMs) return;
  last_paced_log_ms_ = now_floor_ms_;
  home_.impl().log->warn(
      "{}: the disk is full or writes to it fail, so {} message(s) were requeued without delay and "
      "without counting the attempt; their redeliveries are paced",
      text_of(""), std::exchange(paced_since_log_, 0));
}

/// A requeue that was counted just before the store noticed the failure waits for a write that may
/// take hours, and blocks the messages behind it. It continues with its previous counter instead.
void QueueActor::pace_unstored_requeues(Lane& lane) {
  const auto unstored = lane.requeued.take_if([this](const RequeuedRuns::Entry& entry) {
    return entry.ticket != 0 && !store_.passed(entry.ticket);
  });
  for (const RequeuedRuns::Entry& entry : unstored) {
    requeue_paced(lane, entry.run, entry.counter - 1, entry.body_bytes);
  }
}

/// Makes sure that check_disk() and a turn of the queue run within kDiskCheckMs.
void QueueActor::watch_disk() {
  Timer& timer = made(disk_timer_, &QueueActor::check_disk);
  if (timer.scheduled()) return;
  shard_.timers().schedule(timer, shard_.steady_now().plus_ms(kDiskCheckMs));
}

void QueueActor::check_disk() {
  refresh_time();
  schedule();
  const bool refuses = disk_refuses();
  uint64_t paced_lanes = 0;
  for (const auto& lane : lanes_) {
    if (!lane) continue;
    if (refuses && gate_asked_) pace_unstored_requeues(*lane);
    if (!lane->paced) continue;
    if (!refuses) lane->paced->allow_all();
    if (lane->paced->in_use()) ++paced_lanes;
  }
  if (!refuses || paced_lanes == 0) return;
  // Other messages go first, or a slow consumer would never reach them. They run out, because the
  // queue accepts no publishes now.
  const uint64_t share = unpaced() > 0 ? 0 : std::max<uint64_t>(kPacedPerCheck / paced_lanes, 1);
  for (const auto& lane : lanes_) {
    if (lane && lane->paced) lane->paced->allow(share);
  }
  watch_disk();
}

}  // namespace tarry
