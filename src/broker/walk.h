#pragma once

#include <string_view>

#include "broker/holding.h"
#include "broker/registry.h"
#include "tarrymq/amqp/line_ends.h"
#include "tarrymq/routing/route_walk.h"

namespace tarry {

/// A vhost as a route walk sees it. The registry's lock is held while it lives.
class VhostWalk final : public RouteLookup {
 public:
  explicit VhostWalk(const Vhost& vhost) : vhost_(vhost) {}
  const Exchange* find_exchange(std::string_view name) override {
    const Exchange* found = vhost_.find_exchange(name);
    return found || !has_line_end(name) ? found : vhost_.find_exchange(without_line_ends(name));
  }
  QueueId find_queue(std::string_view name) override {
    if (is_internal_queue_name(name)) return {};
    auto it = vhost_.queues.find(name);
    if (it != vhost_.queues.end()) return vhost_.deleted ? QueueId{} : it->second->handle->id;
    return has_line_end(name) ? find_queue(without_line_ends(name)) : QueueId{};
  }

 private:
  const Vhost& vhost_;
};

}  // namespace tarry
