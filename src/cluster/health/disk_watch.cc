#include "cluster/health/disk_watch.h"

#include <algorithm>
#include <utility>

namespace tarry::cluster {

void DiskWatch::step(int64_t now_ms, const LocalDisk& disk, const Successors& successors,
                     int64_t patience_ms) {
  // A pause of the whole process is not the disk's fault.
  const int64_t step_ms = std::min(now_ms - std::exchange(now_ms_, now_ms), kSlowCommitMs);
  const int64_t silent_ms = std::max(disk.commit_ms, disk.other_ms);
  const std::string& failure =
      disk.commit_failure.empty() ? disk.other_failure : disk.commit_failure;
  if (disk.commit_failure.empty()) committed_ms_ = now_ms - disk.commit_ms;
  if (failure.empty() && silent_ms < kDiskSilenceMs)
    fault_.clear();
  else if (fault_.empty())
    fault_ = failure.empty() ? "its disk does not answer" : "its disk fails: " + failure;

  // A leader is merely busy if its followers are slow too.
  if (fault_.empty() ? !successors.one_is_quick : successors.count == 0)
    held_up_ms_ = 0;
  else if (!fault_.empty() || disk.commit_ms >= kSlowCommitMs)
    held_up_ms_ = std::min(std::max(held_up_ms_ + step_ms, silent_ms), patience_ms);
  else
    held_up_ms_ = std::max<int64_t>(held_up_ms_ - (step_ms + 3) / 4, 0);

  verdict_ = held_up_ms_ < patience_ms ? ""
             : fault_.empty()          ? "its disk is much slower than another node's"
                                       : fault_;
}

}  // namespace tarry::cluster
