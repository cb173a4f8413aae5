#include "broker/audit_port.h"

#include "broker/registry/registry.h"

namespace tarry {

Lifetime lifetime_of(const QueueEntry& queue) {
  const QueueIdentity& identity = queue.identity();
  if (identity.exclusive) return Lifetime::exclusive;
  if (identity.auto_delete || queue.declared->expires_ms || identity.name.starts_with("amq.gen-"))
    return Lifetime::temporary;
  return identity.durable ? Lifetime::durable : Lifetime::transient;
}

Lifetime lifetime_of(const ExchangeSpec& exchange) {
  if (exchange.auto_delete) return Lifetime::temporary;
  return exchange.durable ? Lifetime::durable : Lifetime::transient;
}

FieldTable audit_details(const QueueEntry& queue) {
  return {{{"durable", FieldValue::boolean(queue.durable)},
           {"auto_delete", FieldValue::boolean(queue.identity().auto_delete)},
           {"arguments", FieldValue::table(queue.arguments)}}};
}

ObjectChange creation_of(const QueueEntry& queue) {
  const QueueIdentity& its = queue.identity();
  return {ObjectChange::Action::create, "queue", its.vhost,           its.name,
          lifetime_of(queue),           {},      audit_details(queue)};
}

FieldTable audit_details(const ExchangeSpec& exchange) {
  return {{{"type", FieldValue::text(std::string(exchange_type_name(exchange.type)))},
           {"durable", FieldValue::boolean(exchange.durable)},
           {"auto_delete", FieldValue::boolean(exchange.auto_delete)},
           {"arguments", FieldValue::table(exchange.arguments)}}};
}

FieldTable audit_details(const BindingSpec& binding) {
  return {
      {{"source", FieldValue::text(binding.source)},
       {"destination", FieldValue::text(binding.destination)},
       {"destination_type", FieldValue::text(binding.destination_is_queue ? "queue" : "exchange")},
       {"routing_key", FieldValue::text(binding.routing_key)},
       {"arguments", FieldValue::table(binding.arguments)}}};
}

}  // namespace tarry
