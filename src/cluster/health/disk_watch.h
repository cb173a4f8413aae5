#pragma once

#include <cstddef>
#include <cstdint>
#include <string>

#include "tarrymq/storage/replication.h"

namespace tarry::cluster {

/// A disk on which a call has been running for this long does not answer.
inline constexpr int64_t kDiskSilenceMs = 5000;
/// A commit or an acknowledgement is slow from this time on.
inline constexpr int64_t kSlowCommitMs = 500;

/// The followers in sync that could be elected and report no trouble.
struct Successors {
  size_t count = 0;
  bool one_is_quick = false;
};

/// Judges a leader's own disk. The leader should give way once that disk has held up its work for
/// some time, by failing, hanging or being slow, while a healthy follower stood ready.
class DiskWatch {
 public:
  explicit DiskWatch(int64_t now_ms) : now_ms_(now_ms), committed_ms_(now_ms) {}

  void step(int64_t now_ms, const LocalDisk& disk, const Successors& successors,
            int64_t patience_ms);

  /// Says how the disk fails or hangs, or is "". The words stay for as long as the fault does.
  const std::string& fault() const { return fault_; }
  /// Reports whether commits have not advanced for so long that the fault is no mere pause.
  bool stops_commits() const { return now_ms_ - committed_ms_ >= kDiskSilenceMs; }
  /// Says why a successor should lead, or is "".
  const std::string& verdict() const { return verdict_; }

 private:
  int64_t now_ms_;
  int64_t committed_ms_;    // when commits last advanced, or none was needed
  int64_t held_up_ms_ = 0;  // It fades slowly, so that a fault that comes and goes adds up.
  std::string fault_, verdict_;
};

}  // namespace tarry::cluster
