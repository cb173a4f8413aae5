#pragma once

#include <cstdint>
#include <utility>

namespace tarry {

/// Tells whether a queue's consumers are only a little behind its publishers, so that they would
/// catch up if those slowed down (docs/internals/scheduling.md).
class Headway {
 public:
  /// `ready` messages wait because all consumers are full with their `unacked` ones.
  void note_backlog(uint64_t ready, uint64_t unacked) {
    backlog_ = ready > unacked && ready >= kBacklogMin ? ready : 0;
  }

  /// Call this for each batch of confirms. `delivered` counts all deliveries of the queue.
  bool is_just_behind(uint64_t delivered, uint64_t now_ms) {
    if (now_ms >= newer_.ms + kMarkMs) older_ = std::exchange(newer_, {now_ms, delivered});
    if (backlog_ == 0 || delivered == older_.delivered) return false;
    const uint64_t catch_up_ms = backlog_ * (now_ms - older_.ms) / (delivered - older_.delivered);
    return catch_up_ms >= kCatchUpMsMin && catch_up_ms <= kCatchUpMsMax;
  }

 private:
  static constexpr uint64_t kBacklogMin = 16, kMarkMs = 100;
  // The backlog has to outlast the longest delay of a confirm, or the consumers would run dry.
  static constexpr uint64_t kCatchUpMsMin = 25, kCatchUpMsMax = 2000;
  struct Mark {
    uint64_t ms = 0, delivered = 0;
  };

  Mark older_, newer_;  // The consumers' rate is that since the older one.
  uint64_t backlog_ = 0;
};

}  // namespace tarry
