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

/// Returns true if `count` more messages of this total size would put the queue over a limit.
bool would_overflow(const QueueSettings& settings, const Lanes& lanes, uint64_t body_bytes,
                    uint64_t count = 1);

/// Kills the oldest messages until the queue is within its limits. If it has to stop early,
/// whatever makes room or finishes a read asks for another turn.
void drop_overflow(QueueContext& queue, Lanes& lanes, WorkShare& work,
                   DeadLetterStage& dead_letters);

}  // namespace tarry
