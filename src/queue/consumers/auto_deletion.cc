#include "queue/consumers/auto_deletion.h"

#include <algorithm>

namespace tarry {

void AutoDeletion::note_consumer_left() {
  note_use();
  if (consumers_.count() > 0) return;
  if (queue_.identity.auto_delete) triggered_ = true;
  watch();
}

void AutoDeletion::watch() {
  timer_.cancel();
  const auto& expires_ms = queue_.settings().expires_ms;
  if (queue_.gone() || !expires_ms || consumers_.count() > 0) return;
  constexpr uint64_t kLongestMs = INT64_MAX / 4'000'000;  // A sum of such times fits in ns.
  const SteadyTime now = queue_.shard.steady_now();
  SteadyTime due = last_use_.plus_ms(static_cast<int64_t>(std::min(*expires_ms, kLongestMs)));
  const bool needs_disk = queue_.settings().keeps_jobs && queue_.disk_refuses();  // for its trash
  if (now >= due && (needs_disk || dead_letters_.waits_for_disk())) due = now.plus_ms(kDiskCheckMs);
  if (now < due) return queue_.shard.timers().schedule(timer_.get([this] { watch(); }), due);
  triggered_ = true;
  queue_.schedule();
}

}  // namespace tarry
