#include "broker/policy/dead_letter_way.h"

#include <algorithm>

#include "broker/vhost/walk.h"
#include "tarrymq/amqp/line_ends.h"

namespace tarry {
namespace {

const std::string* policy_text(const FieldTable& definition, std::string_view key) {
  const FieldValue* value = definition.find(key);
  return value ? value->text() : nullptr;
}

}  // namespace

DeadLetterWay dead_letter_way(const QueueInputs& inputs) {
  static const std::string default_exchange;
  const auto& exchange = inputs.declared->dead_letter_exchange;
  const auto& key = inputs.declared->dead_letter_routing_key;
  const DeadLetterWay own{
      exchange ? &*exchange : policy_text(inputs.definition(), "dead-letter-exchange"),
      key ? &*key : policy_text(inputs.definition(), "dead-letter-routing-key")};
  if (own.exchange) return own;
  if (const auto& queue = inputs.retry_override->dead_letter_queue)
    return {&default_exchange, &*queue, "override"};
  if (const SharedRetryRule& rule = inputs.rules->letters)
    return {&default_exchange, &*rule->info.settings.dead_letter_queue, "rule"};
  return own;
}

std::string dead_letter_obstacle(const Vhost& vhost, const DeadLetterWay& way) {
  if (!way.exchange) return {};
  const std::string name = without_line_ends(*way.exchange);
  if (name.empty()) {
    if (!way.key || vhost.queues.contains(*way.key)) return {};
    return "its dead-letter queue '" + *way.key + "' does not exist";
  }
  const Exchange* exchange = vhost.find_exchange(name);
  if (exchange && (!exchange->empty() || exchange->alternate())) return {};
  return "its dead-letter exchange '" + name +
         (exchange ? "' has no bindings" : "' does not exist");
}

bool dead_letters_to_itself(const Vhost& vhost, const QueueEntry& entry, const DeadLetterWay& way) {
  if (way.queue().empty()) return may_reach(vhost, way, entry);
  const auto target = vhost.find_queue(*way.key);  // Nearly always, the path ends there.
  return target && dead_letter_way(*target).exchange != nullptr &&
         !queue_leading_to(vhost, *way.key, entry.identity().name).empty();
}

bool may_reach(const Vhost& vhost, const DeadLetterWay& way, const QueueEntry& entry) {
  const std::string* name = way.exchange;
  if (!name || (!name->empty() && entry.sources.empty())) return false;
  const auto self = Destination::to_queue(entry.handle->id, entry.identity().name);
  VhostWalk lookup(vhost);
  const Exchange* exchange = name->empty() ? nullptr : lookup.find_exchange(*name);
  const bool any_binding_counts =
      exchange && (!way.key || exchange->type() == ExchangeType::fanout);
  if (any_binding_counts && exchange->has_bindings_to(self)) return true;
  RouteResult route;
  walk_route(lookup, {*name, way.key ? *way.key : self.name, {}, {}}, route);
  return std::ranges::binary_search(route.queues, self.queue);
}

std::string queue_leading_to(const Vhost& vhost, std::string queue, std::string_view goal,
                             const RuleChange* change) {
  constexpr int kHopsMax = 16;
  for (int hops = 0; hops < kHopsMax && !queue.empty(); ++hops) {
    const auto entry = vhost.find_queue(queue);
    // The queue may be missing, or a change of the rules may not have reached it yet.
    const QueueIdentity identity = entry ? entry->identity() : QueueIdentity{vhost.name, queue};
    if (identity.type == QueueType::stream) break;
    QueueInputs inputs = entry ? static_cast<const QueueInputs&>(*entry) : QueueInputs();
    inputs.rules = SharedValue(choose_rules(vhost, identity, inputs, change));
    std::string next = dead_letter_way(inputs).queue();
    if (next == goal) return queue;
    queue = std::move(next);
  }
  return {};
}

std::string_view short_lived_kind(const QueueEntry& entry) {
  const QueueIdentity& identity = entry.identity();
  if (identity.exclusive) return "exclusive";
  if (identity.auto_delete) return "auto-delete";
  if (!identity.durable) return "transient";
  return entry.declared->expires_ms ? "declared with x-expires" : "";
}

}  // namespace tarry
