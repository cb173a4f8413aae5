// Judges the queues that a publisher's headers name as the origin of a failure (retry-spec 52).
#include <algorithm>
#include <set>
#include <shared_mutex>

#include "broker/moves/desk.h"
#include "broker/vhost/vhost_face.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/queue/named_origins.h"

namespace tarry {

std::optional<std::vector<std::string>> VhostFace::usable_origins(
    const Login& login, ByteSpan sent_by, const PropertiesView& properties,
    const std::vector<std::shared_ptr<QueueHandle>>& targets) {
  const auto has_right = [&](Right right, std::string_view kind, std::string_view object) {
    const std::shared_lock lock(core_.registry.mutex);
    return check_right(*vhost_, &login, right, kind, object).has_value();
  };
  if (split_route(sent_by).exchange.empty() || has_right(Right::write, "exchange", ""))
    return std::nullopt;

  const auto may_use = [&](const NamedOrigin& origin) {
    const auto is_origin = [&](const auto& queue) { return queue->identity.name == origin.queue; };
    if (std::ranges::any_of(targets, is_origin) || has_right(Right::read, "queue", origin.queue))
      return true;
    const auto leads_there = [&](RouteParts way) {
      std::vector<std::shared_ptr<QueueHandle>> reached;
      return route(login, way.exchange, way.routing_key, nullptr, reached) &&
             std::ranges::any_of(reached, is_origin);
    };
    // MassTransit and NServiceBus give each queue an exchange of its name.
    return (origin.route && leads_there(*origin.route)) || leads_there({origin.queue, ""});
  };
  // An origin can depend on the name of the error queue. Each look may take a walk of its own.
  constexpr size_t kHoldersMax = 16;
  std::vector<std::string> usable;
  std::set<std::string> judged;
  for (const auto& holder : std::span(targets).first(std::min(targets.size(), kHoldersMax))) {
    for (NamedOrigin& origin : named_origins(holder->identity, core_.desk(), sent_by, properties)) {
      if (judged.insert(origin.queue).second &&
          origin_note_allows(properties.headers, origin.queue) && may_use(origin))
        usable.push_back(std::move(origin.queue));
    }
  }
  return usable;
}

}  // namespace tarry
