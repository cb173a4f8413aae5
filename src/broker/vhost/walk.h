#pragma once

#include <string_view>

#include "broker/registry/registry.h"
#include "broker/vhost/holding.h"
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
    if (it != vhost_.queues.end())
      return vhost_.deleted || vhost_.is_abandoned(*it->second) ? QueueId{}
                                                                : it->second->handle->id;
    return has_line_end(name) ? find_queue(without_line_ends(name)) : QueueId{};
  }
  void drop_deleted(std::vector<QueueId>& queues) override {
    if (vhost_.abandoned_queues == 0 && vhost_.reserved_queue_names.empty()) return;
    std::erase_if(queues, [this](QueueId id) {
      const auto found = vhost_.by_id.find(id);
      if (found == vhost_.by_id.end()) return true;
      // An exclusive queue keeps its id until it has sent its last dead letters.
      const QueueIdentity& queue = found->second->identity;
      return queue.exclusive && find_queue(queue.name) != id;
    });
  }

 private:
  const Vhost& vhost_;
};

}  // namespace tarry
