#include "queue/core/work_share.h"

#include <algorithm>

#include "queue/shard/queue_shard_impl.h"

namespace tarry {

WorkShare::WorkShare(QueueContext& queue)
    : shard_work_(queue.home.impl().background),
      member_{queue.owner()},
      published_before_(queue.counts[Figure::published]) {}

void WorkShare::count_steps(uint64_t count, uint64_t bytes) {
  const uint64_t free = std::min(free_steps_, count);
  free_steps_ -= free;
  if (count > free) shard_work_.spend(BackgroundWork::kSteps, count - free, bytes);
}

}  // namespace tarry
