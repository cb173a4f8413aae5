#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

// The plain values of a schedule. Their times are the time of day, in milliseconds since 1970.
namespace tarry {

/// What a user has asked for (flow-spec 32).
struct ScheduleSpec {
  std::string vhost, name, cron, time_zone;
  std::optional<uint64_t> late_max_ms;
  std::string exchange, routing_key, properties_json, payload;
  bool shown_in_base64 = false;
  std::string id_header{};  // This header repeats the message_id, unless the name is empty.

  bool operator==(const ScheduleSpec&) const = default;
};

inline constexpr std::string_view kTurnResults[] = {"routed", "unroutable", "refused", "late"};

/// What the broker changes. It is stored apart, so that no turn writes the payload again.
struct ScheduleState {
  std::string owner{};  // An administrator has imported a schedule that has none.
  bool held = false;    // It is paused, because the data is a copy.
  uint64_t changed_ms = 0;
  uint64_t done_ms = 0;                      // No turn up to this time is owed.
  uint64_t missed = 0;                       // the turns up to then that the next message reports
  std::optional<std::string> last_result{};  // of the turn at done_ms, from kTurnResults
  bool refused_by_target = false;
  bool paused = false;  // by a user
};

}  // namespace tarry
