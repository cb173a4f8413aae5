#include "tarrymq/queue/named_origins.h"

#include "queue/failures/frameworks.h"
#include "queue/failures/message_facts.h"

namespace tarry {

std::vector<NamedOrigin> named_origins(const QueueIdentity& holder, DeadLetterSink* router,
                                       ByteSpan route, const PropertiesView& properties) {
  std::vector<NamedOrigin> origins;
  const auto add = [&origins](std::string_view queue, std::optional<RouteParts> way) {
    if (!queue.empty() && queue.size() <= UINT8_MAX) origins.push_back({std::string(queue), way});
  };
  if (properties.has_death) {
    const LastDeath death = last_death(properties.headers, split_route(route));
    add(death.queue, RouteParts{death.exchange, death.routing_key});
  }
  if (properties.has_fault) {
    if (const auto fault = read_fault({holder, router}, route, properties))
      add(fault->origin, fault->route);
  }
  return origins;
}

}  // namespace tarry
