#pragma once

#include "ctl/move/move.h"

namespace ctl {

/// Returns the queues of this broker.
Queues queues_of(Client& here, const VhostFilter& vhosts);

/// What the old broker shows at one time. The move's own consumers and connections are left out.
struct Survey {
  static Survey of(Client& there, const VhostFilter& vhosts);

  Queues queues;
  std::map<QueuePlace, uint64_t> consumers;
  Json exchanges, clients;
};

/// Returns a counter of a queue's `message_stats`.
inline uint64_t stat_of(const Json& queue, const std::string& name) {
  return number_at(queue, "message_stats." + name);
}

}  // namespace ctl
