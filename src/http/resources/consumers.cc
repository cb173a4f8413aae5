// Consumers.
#include <optional>
#include <unordered_set>

#include "http/api/common.h"
#include "http/json/consumer_json.h"
#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::http {
namespace {

FieldTable arguments_of(const ConsumerInfo& consumer) {
  if (consumer.arguments.empty()) return {};
  auto table = FieldTable::decode(as_bytes(consumer.arguments));
  return table ? std::move(*table) : FieldTable();
}

std::optional<uint64_t> number_in(const FieldTable& table, const char* name) {
  const FieldValue* value = table.find(name);
  const auto number = value ? value->integer() : std::nullopt;
  return number && *number >= 0 ? std::optional(static_cast<uint64_t>(*number)) : std::nullopt;
}

void put_consuming_channel(JsonWriter& out, Context& context, const ConsumerInfo& consumer) {
  out.put("number", consumer.channel);
  out.put("node", context.node);
  const auto connection = context.broker.connections->find(consumer.connection);
  if (!connection) return out.put("name", consumer.description);
  const ConnectionInfo& info = connection->info;
  out.put("connection_name", info.name);
  out.put("name", info.name + " (" + std::to_string(consumer.channel) + ")");
  out.put("user", info.user);
  if (info.by_token()) out.put("auth", "oauth");
  out.put("peer_host", info.peer_host);
  out.put("peer_port", info.peer_port);
}

void put_consumer(JsonWriter& out, Context& context, const ConsumerView& view) {
  const ConsumerInfo& consumer = view.consumer;
  out.object("queue", [&] {
    out.put("name", view.queue);
    out.put("vhost", view.vhost);
  });
  out.put("consumer_tag", consumer.tag);
  out.put("exclusive", consumer.exclusive);
  out.put("ack_required", !consumer.no_ack);
  out.put("prefetch_count", consumer.prefetch);
  out.put("priority", consumer.priority);
  if (consumer.offset) out.put("offset", *consumer.offset);
  if (consumer.lag) out.put("lag", *consumer.lag);
  out.put("active", consumer.active);
  const char* running = consumer.active ? "up" : "waiting";
  out.put("activity_status", consumer.single_active ? "single_active" : running);
  const FieldTable arguments = arguments_of(consumer);
  out.put("arguments", arguments);
  out.put("consumer_timeout",
          number_in(arguments, "x-consumer-timeout").value_or(view.queue_timeout_ms));
  out.object("channel_details", [&] { put_consuming_channel(out, context, consumer); });
}

/// As with connections and channels, users without the tag monitoring see only their own.
Listing visible_consumers(Context& context, const Scope& scope, std::vector<ConsumerView> views) {
  if (scope.user) {
    std::unordered_set<ConnectionId> own;
    for (const auto& connection : context.broker.connections->list(scope))
      own.insert(connection->info.id);
    std::erase_if(
        views, [&](const ConsumerView& view) { return !own.contains(view.consumer.connection); });
  }
  return consumer_listing(context, std::move(views));
}

void list_consumers(Context& context, std::shared_ptr<Request> request, Responder responder) {
  Scope scope{request->scope_vhost};
  if (!request->caller.monitoring()) scope = scope_of(login_of(request->caller), scope.vhost);
  context.broker.connections->consumers(scope, [=, &context](std::vector<ConsumerView> found) {
    responder.go_on_later([=, &context, views = std::move(found)]() mutable {
      send_list(request, responder, visible_consumers(context, scope, std::move(views)));
    });
  });
}

}  // namespace

Listing consumer_listing(Context& context, std::vector<ConsumerView> views) {
  return listing_of(
      std::move(views),
      [](const ConsumerView& view) -> std::string_view { return view.consumer.tag; },
      [&context](JsonWriter& out, const ConsumerView& view) { put_consumer(out, context, view); });
}

Listing consumer_listing(Context& context, const QueueInfo& queue,
                         std::vector<ConsumerInfo> consumers) {
  return listing_of(
      std::move(consumers), &ConsumerInfo::tag,
      [&context, vhost = queue.vhost, name = queue.name, timeout_ms = queue.consumer_timeout_ms](
          JsonWriter& out, const ConsumerInfo& consumer) {
        put_consumer(out, context, {vhost, name, consumer, timeout_ms});
      });
}

void add_consumer_routes(Router& router, Context& context) {
  const Routes add{router, context, "Connections", Access::any_tag};
  add.list("/api/consumers", in_vhost(list_consumers, SeesAll::everyone), "Lists consumers")
      .also("/api/consumers/{vhost}");
}

}  // namespace tarry::http
