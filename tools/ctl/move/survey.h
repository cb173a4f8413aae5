#pragma once

#include "ctl/move/move.h"

namespace ctl {

/// Returns the queues of this broker.
Queues queues_of(Client& here, const VhostFilter& vhosts);

/// Returns whether the old broker says that this counter of a queue has grown just now.
inline bool has_rate(const Json& queue, const std::string& counter) {
  const Json rate = at_path(queue, "message_stats." + counter + "_details.rate");
  return rate.is_number() && rate > 0;
}

/// What the old broker's lists show at one time. The move's own consumers and connections are left
/// out.
struct Survey {
  static Survey of(Client& there, const VhostFilter& vhosts);

  Queues queues;
  std::map<QueuePlace, uint64_t> consumers;
  Json exchanges = Json::array(), clients = Json::array();
  Json bindings = Json::array(), policies = Json::array(), operator_policies = Json::array();
};

/// Returns a counter of a queue's `message_stats`.
inline uint64_t stat_of(const Json& queue, const std::string& name) {
  return number_at(queue, "message_stats." + name);
}

}  // namespace ctl
