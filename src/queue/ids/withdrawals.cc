#include "queue/ids/withdrawals.h"

#include <algorithm>
#include <utility>

#include "queue/flow/flow.h"
#include "queue/index/message_cells.h"
#include "queue/jobs/waiting_action.h"
#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/runtime/throttled_log.h"

namespace tarry {

bool Withdrawals::withdraw(uint64_t message, uint32_t body_bytes, bool after_barrier) {
  Lane& lane = parts_.lanes.at(lane_of_message(message));
  const Position position = position_of_message(message);
  const bool taken = take_out(lane, position, body_bytes);
  lane.set_withdrawn(position, (taken ? 0 : Lane::kOut) | (after_barrier ? Lane::kUnstored : 0));
  if (after_barrier) {
    unstored_.push_back(message);
    ++unasked_;
  }
  return taken || parts_.retries.is_undecided(lane.number, position);
}

void Withdrawals::acknowledge_late(const SettleRun& delivery) {
  QueueContext& queue = parts_.queue;
  queue.counts.add(Figure::acked);
  queue.counts.add(Figure::acked_manually);
  thread_local ThrottledLog log("queue");
  log.warn(queue.label() +
               " has a job that was acknowledged after its deadline, and so may have run twice; "
               "raise the deadline, or let the worker extend it",
           queue.identity.vhost);
  const Position& position = delivery.run.first;
  const Lane* lane = parts_.lanes.find_live(delivery.lane, position);
  if (!lane || lane->log->state_of(position) == RecordState::ended) return;
  const uint64_t message = message_id(delivery.lane, position);
  if (queue.flow) queue.flow->note_late_success(message);
  withdraw(message, static_cast<uint32_t>(delivery.body_bytes), false);
}

bool Withdrawals::take_out(Lane& lane, const Position& position, uint32_t body_bytes) const {
  const RecordState state = lane.log->state_of(position);
  if (state == RecordState::out) return false;
  if (lane.take(position, body_bytes)) return true;
  parts_.waiting.companion()->mark_stale(
      {.position = position,
       .body_bytes = body_bytes,
       .planned = FailureLog(*lane.log).was_planned(position),
       .retry_due_ms = state == RecordState::halted ? kHaltedMs : 0});
  lane.log->take_back(position);
  return true;
}

void Withdrawals::end_turn() {
  QueueContext& queue = parts_.queue;
  // A confirm, a purge or a commit must not be answered while a crash could undo a replacement.
  if (!all_stored()) answers_.wait_twice();
  if (const size_t count = std::exchange(unasked_, 0))
    queue.store.when_durable(queue.while_alive([this, count] { store(count); }));
  for (Lane* lane : parts_.lanes.all()) lane->log->advance_cursor();
  tidy();
}

void Withdrawals::store(size_t count) {
  for (; count > 0; --count, unstored_.pop_front()) {
    if (Lane* lane = parts_.lanes.find(lane_of_message(unstored_.front())))
      lane->release_withdrawn(position_of_message(unstored_.front()), Lane::kUnstored);
  }
  parts_.queue.schedule();
  if (all_stored()) parts_.queue.home.impl().resume_stop();
}

/// Removing stale entries from the companion takes a walk over all of it. That happens when half
/// are stale, and in a small companion within a second.
void Withdrawals::tidy() {
  constexpr uint64_t kSmall = 1024, kPauseMs = 1000;
  QueueContext& queue = parts_.queue;
  const Companion* companion = parts_.waiting.companion();
  const uint64_t stale = companion ? companion->stale() : 0, live = parts_.waiting.count();
  const bool due = queue.now_ms() >= tidy_ms_;
  bool more = stale > 0 && live <= std::max(stale, kSmall);
  if (more && (due || stale >= kSmall)) tidy_waiting(parts_);
  for (Lane* lane : parts_.lanes.all()) {
    if (due && all_stored()) lane->forget_settled_withdrawals();
    more |= lane->has_withdrawals();
  }
  if (!more) return;
  if (due) tidy_ms_ = queue.now_ms() + kPauseMs;
  if (!timer_.scheduled()) queue.schedule_at(timer_, tidy_ms_);
}

}  // namespace tarry
