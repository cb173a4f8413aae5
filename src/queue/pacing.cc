// Keeps one queue's background work within its shard's limits (docs/flow-control.md).
#include <algorithm>
#include <utility>

#include "queue/queue_actor.h"
#include "queue/queue_shard_impl.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/storage/store.h"

namespace tarry {
namespace {

constexpr size_t kDyingRunsMin = 128;
// Due retries beyond these limits stay in the companion, which bounds its memory.
constexpr size_t kReturnsMax = size_t{64} << 10, kReturnsMin = 128;
constexpr uint64_t kReturnBytes = 128;

}  // namespace

/// After false, the queue gets another turn when the shard has room. The same holds for may_send().
bool QueueActor::may_step() {
  return free_steps_ > 0 || home_.impl().background.admit(BackgroundWork::kSteps, *this);
}

bool QueueActor::may_send() {
  return home_.impl().background.admit(BackgroundWork::kLetters, *this);
}

void QueueActor::count_steps(uint64_t count, uint64_t bytes) {
  const uint64_t free = std::min(free_steps_, count);
  free_steps_ -= free;
  if (count > free) home_.impl().background.spend(BackgroundWork::kSteps, count - free, bytes);
}

void QueueActor::count_step(const RecordView& record) {
  count_steps(1, record.header.size() + record.body.bytes().size());
}

/// The queues that wait to send letters share the memory that one of them may use alone.
bool QueueActor::death_room() const {
  if (dying_count_ + moves_.size() >= kMovesMax || moving_bytes_ >= kMovingBytesMax) return false;
  return dying_.size() < kDyingRunsMin ||
         dying_.size() * home_.impl().background.waiting(BackgroundWork::kLetters) < kMovesMax;
}

/// A rejection cannot wait for room, so deliveries do. Consumers go on while the disk fails.
bool QueueActor::rejections_pile_up() {
  if (dying_.size() < 2 * kMovesMax || disk_error()) return false;
  watch_disk();
  return true;
}

size_t QueueActor::returns_max() const {
  const uint64_t shard_max = process_memory.sizes.due_retry_bytes / kReturnBytes;
  const uint64_t others = home_.impl().returns_count - returns_reported_;
  return std::clamp<size_t>(shard_max - std::min(shard_max, others), kReturnsMin, kReturnsMax);
}

void QueueActor::report_returns(size_t count) {
  home_.impl().returns_count -= std::exchange(returns_reported_, count);
  home_.impl().returns_count += count;
}

}  // namespace tarry
