#include "queue/consumers/auto_deletion.h"

#include <algorithm>

namespace tarry {

void AutoDeletion::note_consumer_left() {
  note_use();
  if (consumers_.count() > 0) return;
  if (queue_.identity.auto_delete) triggered_ = true;
  watch();
}

/// Nobody uses a dead-letter queue, so a policy that removes unused queues would always take it.
bool AutoDeletion::is_spared() {
  constexpr int64_t kAskAgainMs = 1000;
  if (queue_.identity.auto_delete || !queue_.is_limited_by_accident("expires")) return false;
  last_use_ = queue_.shard.steady_now().plus_ms(kAskAgainMs);
  watch();
  return true;
}

void AutoDeletion::watch() {
  timer_.cancel();
  const auto& expires_ms = queue_.settings().expires_ms;
  if (queue_.gone() || !expires_ms || consumers_.count() > 0) return;
  constexpr uint64_t kLongestMs = INT64_MAX / 4'000'000;  // A sum of such times fits in ns.
  const SteadyTime now = queue_.shard.steady_now();
  SteadyTime due = last_use_.plus_ms(static_cast<int64_t>(std::min(*expires_ms, kLongestMs)));
  if (now >= due && dead_letters_.waits_for_disk()) due = now.plus_ms(kDiskCheckMs);
  if (now < due) return queue_.shard.timers().schedule(timer_.get([this] { watch(); }), due);
  triggered_ = true;
  queue_.schedule();
}

}  // namespace tarry
