#pragma once

#include <algorithm>
#include <string>

#include "tarrymq/links/status.h"

// What the routes, the metrics and the list of what is wrong all say about a link.
namespace tarry::monitor {

inline bool is_webhook(const LinkStatus& link) { return link.target.protocol == "http"; }

inline bool is_federation(const LinkStatus& link) {
  return link.kind == LinkStatus::Kind::federation;
}

/// A link that tries to connect again and again counts as down during each attempt too.
inline bool is_down(const LinkStatus& link) {
  return link.state != LinkStatus::State::running && !link.paused;
}

/// The link runs, but its target does not take messages at present.
inline bool is_holding(const LinkStatus& link) {
  return link.state == LinkStatus::State::running && link.blocked_status != "running";
}

/// Sums the state up in one word. The API's `state` cannot, because RabbitMQ's tools know too few.
inline const char* health_of(const LinkStatus& link) {
  if (link.paused) return "paused";
  if (link.state == LinkStatus::State::starting) return "starting";
  if (is_down(link)) return "down";
  if (link.is_failing) return "failing";
  return is_holding(link) ? "holding" : "running";
}

/// Returns the queue that a federation link fills, or the one that a shovel reads, or "".
inline std::string queue_of(const LinkStatus& link) {
  return (is_federation(link) ? link.target : link.source).place.queue.value_or("");
}

/// Returns the time since the link's last message, or since its state changed if it has had none.
inline uint64_t idle_ms(const LinkStatus& link, uint64_t time_of_day_ms) {
  const uint64_t since = link.last_message_ms != 0 ? link.last_message_ms : link.changed_ms;
  return time_of_day_ms - std::min(since, time_of_day_ms);
}

}  // namespace tarry::monitor
