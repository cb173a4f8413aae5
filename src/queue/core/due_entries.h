#pragma once

#include <algorithm>
#include <cstdint>

#include "tarrymq/retry/companion.h"
#include "tarrymq/storage/due_index.h"
#include "tarrymq/storage/message_log.h"

namespace tarry {

/// Says what the queue does when a DueEntry is due.
enum class DueKind : uint8_t {
  // In the companion:
  retry,           ///< The delay is over, and the message returns.
  expire_waiting,  ///< The message expires before its retry is due.
  expire_ready,    // In the expiry indexes.
};

inline DueKind kind_of(const DueEntry& entry) { return static_cast<DueKind>(entry.kind); }

/// Returns an entry whose other fields are 0.
inline DueEntry make_due_entry(DueKind kind, uint64_t due_ms, uint8_t lane,
                               const Position& position) {
  return {.due_ms = due_ms, .position = position, .lane = lane, .kind = static_cast<uint8_t>(kind)};
}

/// Returns when the current delay of a waiting message began.
inline uint64_t delay_start_ms(const DueEntry& entry) {
  if (entry.planned) return kNeverRejectedMs;
  if (is_halted(entry)) return entry.retry_due_ms - kHaltedMs;
  return entry.retry_due_ms - std::min<uint64_t>(entry.retry_due_ms, entry.delay_ms);
}

inline void set_postponed(DueEntry& entry, bool postponed) {
  entry.postponed = postponed;
  entry.stored = false;
}

/// Makes a waiting message leave the companion when its retry is due, or when it expires if that is
/// no later. `expires_ms` is UINT64_MAX for a message that never expires.
inline void set_wait(DueEntry& entry, uint64_t retry_due_ms, uint64_t expires_ms = UINT64_MAX) {
  const bool expires = expires_ms <= retry_due_ms && expires_ms != UINT64_MAX;
  entry.retry_due_ms = retry_due_ms;
  entry.due_ms = expires ? expires_ms : retry_due_ms;
  entry.kind = static_cast<uint8_t>(expires ? DueKind::expire_waiting : DueKind::retry);
  if (expires) entry.stored = false;  // A policy may change the TTL, so the log cannot rebuild it.
}

}  // namespace tarry
