#include "broker/policy/protected_queue.h"

#include "broker/policy/dead_letter_way.h"
#include "broker/vhost/walk.h"

namespace tarry {
namespace {

/// Without a key for dead letters, their route depends on the message, so the first bindings count.
std::vector<QueueId> first_stops(const Vhost& vhost, const QueueEntry& entry,
                                 const DeadLetterWay& way) {
  constexpr size_t kBindingsMax = 64;
  VhostWalk lookup(vhost);
  RouteResult route;
  walk_route(lookup, {*way.exchange, way.key ? *way.key : entry.identity().name, {}, {}}, route);
  std::vector<QueueId> stops(route.queues.begin(), route.queues.end());
  if (const Exchange* exchange = way.key ? nullptr : lookup.find_exchange(*way.exchange)) {
    BindingCursor cursor;
    for (const Binding& binding : exchange->bindings(cursor, kBindingsMax))
      stops.push_back(binding.destination.queue);
  }
  return stops;
}

}  // namespace

bool allows_looks(const QueueIdentity& identity, const QueueInputs& inputs) {
  const ChosenRules& rules = *inputs.rules;
  if (!rules.protection || rules.protection->spells_out(identity.name)) return false;
  // Otherwise somebody else has asked for returns to count.
  return !has_own_retries(identity, inputs) &&
         (!rules.retries || rules.retries == rules.protection || !gives_retries(*rules.retries)) &&
         !inputs.declared->delivery_limit && !inputs.retry_override->limit &&
         (!rules.definition.find("delivery-limit") || asks_for_no_limit(inputs));
}

bool keeps_own_retry_loop(const Vhost& vhost, const QueueEntry& entry, const QueueInputs& inputs) {
  const ChosenRules& rules = *inputs.rules;
  const DeadLetterWay way = dead_letter_way(inputs);
  if (!rules.protection || !way.exchange || !way.source.empty() ||
      inputs.flow_override->find("retry_rejected") ||
      (rules.flow && rules.flow != rules.protection &&
       rules.flow->info.flow.find("retry_rejected")))
    return false;
  return std::ranges::any_of(first_stops(vhost, entry, way), [&](QueueId id) {
    const auto found = vhost.by_id.find(id);
    const auto stop =
        found == vhost.by_id.end() ? nullptr : vhost.find_queue(found->second->identity.name);
    if (!stop || stop->handle == entry.handle) return stop != nullptr;
    const DeadLetterWay onward = dead_letter_way(*stop);
    return (stop->declared->message_ttl_ms || stop->definition().find("message-ttl")) &&
           onward.source.empty() && may_reach(vhost, onward, entry);
  });
}

}  // namespace tarry
