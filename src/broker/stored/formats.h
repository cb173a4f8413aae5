#pragma once

// The storage formats that added definitions (docs/internals/storage-versions.md).

#include <cstdint>
#include <string_view>

#include "broker/core.h"

namespace tarry {

inline constexpr uint32_t kFlowFormat = 6;
inline constexpr uint32_t kRedriveFilterFormat = 7;
inline constexpr uint32_t kLinkFormat = 8;
inline constexpr uint32_t kStreamFormat = 9;
inline constexpr uint32_t kTrashFormat = 10;  // also the dead-letter queue of rules and overrides
inline constexpr uint32_t kMoveFormat = 11;   // the type of a rule, and more keys of links
inline constexpr uint32_t kJobFormat = 12;    // due times, deadlines, and more sources of keys
inline constexpr uint32_t kJobIdFormat = 13;  // also schedules
inline constexpr uint32_t kProtectFormat = 14;  // the mark of protect's rule, and breaker_by
inline constexpr uint32_t kRescueFormat = 15;   // trashes without a queue, and paused schedules

/// Returns 406 in a cluster that may still have a node that does not know `format`. `what` is a
/// plural, such as "lists of delays".
Result<void, PeerError> check_format(const Core& core, uint32_t format, std::string_view what);
inline Result<void, PeerError> check_stream_format(const Core& core) {
  return check_format(core, kStreamFormat, "streams and the queues that they feed");
}
inline Result<void, PeerError> check_settings_format(const Core& core,
                                                     const RetryOverride& settings) {
  if (settings.type) return check_format(core, kMoveFormat, "rules and overrides with a type");
  if (!settings.dead_letter_queue) return {};
  return check_format(core, kTrashFormat, "rules and overrides with a dead_letter_queue");
}

}  // namespace tarry
