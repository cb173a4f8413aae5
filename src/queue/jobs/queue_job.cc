#include "queue/jobs/queue_job.h"

namespace tarry {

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
