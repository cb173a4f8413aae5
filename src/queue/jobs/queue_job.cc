#include "queue/jobs/queue_job.h"

#include "queue/retries/waiting_messages.h"
#include "tarrymq/storage/store.h"

namespace tarry {

bool QueueJob::sees_latest_rejections(const WaitingMessages& waiting) {
  constexpr int64_t kPatienceMs = 2000;
  const SteadyTime now = queue_.shard.steady_now();
  if (!asked_at_) {
    asked_at_ = now;
    durable_ = waiting.gated_count() == 0;
    if (!durable_) wait_for_barrier();
  }
  if (!durable_ && !queue_.store.store().refuses_appends() && now < asked_at_->plus_ms(kPatienceMs))
    return false;
  note_progress();
  if (waiting.companion()) waiting.companion()->look_at_gate();
  return true;
}

void QueueJob::wait_for_barrier() {
  durable_ = false;
  queue_.store.when_durable([weak = weak_from_this()] {
    if (auto self = weak.lock()) {
      self->durable_ = true;
      self->again();
    }
  });
}

std::optional<PeerError> QueueJob::stalled_by_disk() {
  constexpr int64_t kPatienceMs = 2000;
  queue_.watch_disk();
  const SteadyTime now = queue_.shard.steady_now();
  if (!idle_since_) idle_since_ = now;
  if (now < idle_since_->plus_ms(kPatienceMs)) return std::nullopt;
  return lanes_.disk_error();
}

}  // namespace tarry
