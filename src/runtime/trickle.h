#pragma once

#include <cstdint>
#include <utility>

#include "tarrymq/runtime/clock.h"

namespace tarry {

/// Recognises a trickle of input: small reads that follow each other closely and cause no output,
/// as when a client fills a queue without confirms. Each would cost the shard a wake-up, although
/// nobody waits for it. During a trickle the shard therefore pauses between the reads.
class Trickle {
 public:
  static constexpr int64_t kPauseNs = 500'000;
  static constexpr int kReadsBeforePause = 8;
  /// A client that sends this much during a pause could fill its socket.
  static constexpr size_t kSmallBytes = 32 << 10;

  void note_read(size_t bytes) { (bytes < kSmallBytes ? was_fed_ : was_ended_) = true; }
  void interrupt() { was_ended_ = true; }
  /// The shard asks before each wait.
  bool goes_on(SteadyTime now) {
    const int64_t gap_ns = now.ns - std::exchange(last_wait_, now).ns;
    const int64_t gap_ns_max = reads_ == kReadsBeforePause ? 4 * kPauseNs : kPauseNs / 2;
    const bool fits = was_fed_ && !was_ended_ && gap_ns < gap_ns_max;
    was_fed_ = was_ended_ = false;
    reads_ = fits ? reads_ + (reads_ < kReadsBeforePause) : 0;
    return reads_ == kReadsBeforePause;
  }

 private:
  SteadyTime last_wait_;
  int reads_ = 0;                             // in a row
  bool was_fed_ = false, was_ended_ = false;  // since the last wait
};

}  // namespace tarry
