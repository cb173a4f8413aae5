#pragma once

#include <cstdint>

#include "queue/core/work_share.h"
#include "queue/dead_letters/dead_letter_stage.h"
#include "queue/ready/lanes.h"

namespace tarry {

// These functions apply max-length and max-length-bytes (retry-spec 25). They keep no state.

/// Returns true if the queue refuses new messages when it is full, instead of dropping old ones.
inline bool refuses_when_full(const QueueSettings& settings) {
  return settings.overflow != Overflow::drop_head;
}

struct Length {
  uint64_t count = 0, body_bytes = 0;
  Length operator+(const Length& more) const {
    return {count + more.count, body_bytes + more.body_bytes};
  }
};
inline Length length_of(const Lanes& lanes) { return {lanes.unpaced(), lanes.unpaced_bytes()}; }

/// Returns by how much this is over each limit.
Length excess_of(const QueueSettings& settings, const Length& length);
inline bool overflows(const QueueSettings& settings, const Length& length) {
  const Length excess = excess_of(settings, length);
  return excess.count > 0 || excess.body_bytes > 0;
}
/// Returns true if `more` would put the ready messages over a limit.
inline bool would_overflow(const QueueSettings& settings, const Lanes& lanes, const Length& more) {
  return (settings.max_length || settings.max_length_bytes) &&
         overflows(settings, length_of(lanes) + more);
}

/// Kills the oldest ready messages until they and the `waiting` ones are within the limits. If it
/// has to stop early, whatever makes room or finishes a read asks for another turn.
void drop_overflow(QueueContext& queue, Lanes& lanes, const Length& waiting, WorkShare& work,
                   DeadLetterStage& dead_letters);

}  // namespace tarry
