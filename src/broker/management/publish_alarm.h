#pragma once

#include <optional>
#include <string>

#include "broker/core.h"
#include "tarrymq/storage/store.h"

namespace tarry {

/// Tells why the management interface takes no new messages now. An AMQP publisher waits for the
/// end of an alarm, but a waiting request would hold its message in memory, so it is refused.
inline std::optional<PeerError> publish_alarm(const Core& core) {
  const auto refused = [](uint16_t code, const std::string& alarm) {
    return PeerError::soft(code, "the message was refused because of the " + alarm);
  };
  const bool disk_refuses = core.store.refuses_appends();
  if (disk_refuses || core.store.disk_alarm())
    return refused(disk_refuses ? 506 : 507, "disk alarm: " + core.store.disk_alarm_reason());
  for (const std::string& alarm : core.connections.alarms()) {
    if (alarm == "memory")
      return refused(507, "memory alarm: the broker has reached memory_limit_bytes");
  }
  return std::nullopt;
}

}  // namespace tarry
