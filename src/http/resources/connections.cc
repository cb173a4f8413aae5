// Connections and their channels.
#include <charconv>

#include "http/api/common.h"
#include "http/json/consumer_json.h"
#include "tarrymq/broker/management/audit.h"
#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry::http {
namespace {

using Connection = std::shared_ptr<const ConnectionFigures>;
using Connections = std::vector<Connection>;

/// As RabbitMQ names them; without TLS they are null.
void put_tls(JsonWriter& out, const TlsFacts* tls) {
  out.put("ssl", tls != nullptr);
  out.put_name_or_null("ssl_protocol", tls ? tls->version : "");
  out.put_name_or_null("ssl_cipher", tls ? tls->cipher : "");
  out.put_name_or_null("ssl_server_name", tls ? tls->server_name : "");
  out.put_name_or_null("peer_cert_subject", tls ? tls->peer_subject : "");
  out.put_name_or_null("peer_cert_issuer", tls ? tls->peer_issuer : "");
  out.put_name_or_null("peer_cert_validity", tls ? tls->peer_validity : "");
}

void put_connection(JsonWriter& out, Context& context, const ConnectionFigures& connection,
                    HistoryRange range) {
  const ConnectionInfo& info = connection.info;
  out.put("name", info.name);
  out.put("vhost", info.vhost);
  out.put("user", info.user);
  if (info.by_token()) out.put("auth", "oauth");
  out.put("node", context.node);
  out.put("type", "network");
  out.put("protocol", "AMQP 0-9-1");
  out.put("state", connection_state_name(connection.state.load(std::memory_order_relaxed)));
  out.put("peer_host", info.peer_host);
  out.put("peer_port", info.peer_port);
  out.put("host", info.local_host);
  out.put("port", info.local_port);
  out.put("auth_mechanism", info.mechanism);
  out.put("channel_max", info.channel_max);
  out.put("frame_max", info.frame_max);
  out.put("timeout", info.heartbeat_s);
  out.put("connected_at", info.connected_at_ms);
  out.put("channels", connection.channel_count.load(std::memory_order_relaxed));
  out.put("client_properties", info.client_properties);
  put_tls(out, info.tls.get());
  const FieldValue* name = info.client_properties.find("connection_name");
  out.put("user_provided_name", name && name->text() ? Json(*name->text()) : Json());
  out.put("user_who_performed_action", info.user);
  out.put("recv_oct", connection.bytes_in.load(std::memory_order_relaxed));
  out.put("recv_cnt", connection.receives.load(std::memory_order_relaxed));
  out.put("send_oct", connection.bytes_out.load(std::memory_order_relaxed));
  out.put("send_cnt", connection.sends.load(std::memory_order_relaxed));
  out.put("send_pend", connection.unsent_bytes.load(std::memory_order_relaxed));
  if (out.wants("recv_oct_details") || out.wants("send_oct_details")) {
    const auto view = context.monitor.history.look(connection_thing(connection),
                                                   connection_values(connection), stats_now());
    put_details(out, "recv_oct", view, kRecvOct, range);
    put_details(out, "send_oct", view, kSendOct, range);
  }
}

std::string channel_name(const ConnectionInfo& connection, const ChannelFigures& channel) {
  return connection.name + " (" + std::to_string(channel.number) + ")";
}

void put_channel(JsonWriter& out, Context& context, const ConnectionFigures& connection,
                 const ChannelFigures& channel, HistoryRange range) {
  const auto read = [](const auto& figure) { return figure.load(std::memory_order_relaxed); };
  const ConnectionInfo& info = connection.info;
  out.put("name", channel_name(info, channel));
  out.put("number", channel.number);
  out.put("user", info.user);
  if (info.by_token()) out.put("auth", "oauth");
  out.put("vhost", info.vhost);
  out.put("node", context.node);
  out.put("state", read(channel.flow_active) ? "running" : "flow");
  put_idle_since(out, context, read(channel.active_at_ns));
  out.put("consumer_count", read(channel.consumers));
  out.put("prefetch_count", read(channel.prefetch));
  out.put("global_prefetch_count", read(channel.global_prefetch));
  out.put("confirm", read(channel.confirm));
  out.put("transactional", read(channel.transactional));
  out.put("messages_unacknowledged", read(channel.unacked));
  out.put("messages_unconfirmed", read(channel.unconfirmed));
  out.put("messages_uncommitted", read(channel.uncommitted));
  out.put("acks_uncommitted", read(channel.uncommitted_acks));
  out.put("user_who_performed_action", info.user);
  out.object("connection_details", [&] {
    out.put("name", info.name);
    out.put("peer_host", info.peer_host);
    out.put("peer_port", info.peer_port);
  });
  out.object("message_stats", [&] {
    const auto values = channel_values(channel);
    const auto view = context.monitor.history.look(channel_thing(connection, channel.number),
                                                   values, stats_now());
    for (size_t i = 0; i < values.size(); ++i) {
      out.put(kChannelStats[i].name, values[i]);
      put_details(out, kChannelStats[i].name, view, i, range);
    }
  });
}

bool may_see(const Caller& caller, const ConnectionInfo& info) {
  return caller.monitoring() || is_own(caller, info);
}

Response not_their_connection() {
  return Response::forbidden(
      "only a user with the tag monitoring or administrator can see another user's connections");
}

Connections visible_connections(Context& context, const Caller& caller, Scope scope) {
  if (!caller.monitoring()) scope = scope_of(login_of(caller), scope.vhost);
  Connections connections = context.broker.connections->list(scope);
  std::sort(connections.begin(), connections.end(),
            [](const Connection& a, const Connection& b) { return a->info.id < b->info.id; });
  return connections;
}

/// Lists the connections of the path's user, or else those of the request's vhost.
Result<Listing, Response> list_connections(Context& context, const Request& request, bool of_user) {
  if (of_user && !request.caller.monitoring() && request.capture(0) != request.caller.user)
    return not_their_connection();
  Scope scope = of_user ? Scope{"", request.capture(0), nullptr, true} : Scope{request.scope_vhost};
  auto range = StatsRange::parse(request);
  if (!range) return Response::bad_request(range.error());
  return listing_of(
      visible_connections(context, request.caller, std::move(scope)),
      [](const Connection& connection) -> std::string_view { return connection->info.name; },
      [&context, rates = range->data_rates](JsonWriter& out, const Connection& connection) {
        put_connection(out, context, *connection, rates);
      });
}

Result<Listing, Response> list_channels(Context& context, const Request& request,
                                        const Connections& connections) {
  auto range = StatsRange::parse(request);
  if (!range) return Response::bad_request(range.error());
  struct Row {
    Connection connection;
    std::shared_ptr<const ChannelFigures> channel;
    std::string name;
  };
  std::vector<Row> rows;
  for (const Connection& connection : connections) {
    for (auto& channel : connection->channels()) {
      std::string name = channel_name(connection->info, *channel);
      rows.push_back({connection, std::move(channel), std::move(name)});
    }
  }
  return listing_of(std::move(rows), &Row::name,
                    [&context, rates = range->msg_rates](JsonWriter& out, const Row& row) {
                      put_channel(out, context, *row.connection, *row.channel, rates);
                    });
}

/// The connection that the path names. The error is 404, or 403 if the caller may not see it.
Result<Connection, Response> find_connection(Context& context, const Request& request) {
  Connection connection = context.broker.connections->find_named(request.capture(0));
  if (!connection) return Response::not_found();
  if (!may_see(request.caller, connection->info)) return not_their_connection();
  return connection;
}

/// Finds the channel that channel_name() calls `name`. The second pointer is null if there is none.
std::pair<Connection, std::shared_ptr<const ChannelFigures>> find_channel(Context& context,
                                                                          std::string_view name) {
  const size_t bracket = name.rfind(" (");
  if (bracket == std::string_view::npos) return {};
  const std::string_view digits = name.substr(bracket + 2);
  uint16_t number = 0;
  if (std::from_chars(digits.data(), digits.data() + digits.size(), number).ec != std::errc{})
    return {};
  const Connection connection = context.broker.connections->find_named(name.substr(0, bracket));
  const auto channel = connection ? connection->channel(number) : nullptr;
  if (!channel || channel_name(connection->info, *channel) != name) return {};
  return {connection, channel};
}

void get_channel(Context& context, std::shared_ptr<Request> request, Responder responder) {
  auto range = StatsRange::parse(*request);
  if (!range) return responder.send(Response::bad_request(range.error()));
  const auto [connection, channel] = find_channel(context, request->capture(0));
  if (!channel) return responder.send(Response::not_found());
  if (!may_see(request->caller, connection->info)) return responder.send(not_their_connection());
  const auto render = [&context, connection, channel, rates = range->msg_rates](JsonWriter& out) {
    put_channel(out, context, *connection, *channel, rates);
  };
  const auto send = [&context, request, responder, render](std::vector<ConsumerView> views) {
    std::vector<std::pair<std::string, Listing>> lists;
    lists.emplace_back("consumer_details", consumer_listing(context, std::move(views)));
    send_object(*request, responder, render, std::move(lists));
  };
  context.broker.connections->channel_consumers(
      connection->info.id, channel->number, [responder, send](std::vector<ConsumerView> found) {
        responder.go_on_later(
            [send, views = std::move(found)]() mutable { send(std::move(views)); });
      });
}

/// The reply text is a short string, and begins with "CONNECTION_FORCED - ".
constexpr size_t kReasonBytesMax = 255 - 20;

/// Many HTTP clients write a header in Latin-1, but clients of AMQP expect UTF-8.
std::string as_utf8(const std::string& text) {
  if (is_utf8(text)) return text;
  std::string out;
  for (const char byte : text) {
    boost::locale::utf::utf_traits<char>::encode(static_cast<unsigned char>(byte),
                                                 std::back_inserter(out));
  }
  return out;
}

std::string close_reason(Request& request) {
  const std::string* in_query = request.query_value("reason");  // where a header is hard to set
  if (in_query == nullptr && request.close_reason.empty()) return "Closed via management plugin";
  std::string reason = as_utf8(in_query != nullptr ? *in_query : request.close_reason);
  if (reason.size() <= kReasonBytesMax) return reason;
  reason.resize(utf8_prefix(reason, kReasonBytesMax).size());
  request.report.warnings.push_back("The reason is too long for AMQP, so the client gets only '" +
                                    reason + "'.");
  return reason;
}

void report_closing(Context& context, const ConnectionFigures& connection, Report& report) {
  const ConnectionInfo& info = connection.info;
  uint64_t unacked = 0;
  for (const auto& channel : connection.channels()) unacked += channel->unacked.load();
  report.notes.push_back("It belongs to user '" + info.user + "' in vhost '" + info.vhost +
                         "'. The client gets reply code 320, and most clients reconnect.");
  if (unacked > 0) {
    report.notes.push_back(counted(unacked, "unacknowledged message", "unacknowledged messages") +
                           " will be requeued.");
  }
  std::vector<std::string> exclusive;
  context.broker.queues->each({info.vhost}, [&](const QueueSummary& queue) {
    if (queue.exclusive && !queue.internal && queue.numbers[Figure::messages] > 0)
      exclusive.emplace_back(queue.name);
  });
  for (const std::string& name : exclusive) {
    const auto queue = context.broker.queues->find(info.vhost, name);
    if (queue && queue->exclusive_owner == info.id)
      report.messages += queue->numbers[Figure::messages];
  }
  report.messages_lost = report.messages;
  if (report.messages == 0) return;
  report.warnings.push_back(counted(report.messages, "message", "messages") +
                            " in its exclusive queues will be lost for good.");
}

Response delete_connection(Context& context, Request& request) {
  const auto found = find_connection(context, request);
  if (!found) return found.error();
  const Connection& connection = *found;
  if (!request.caller.administrator() && !is_own(request.caller, connection->info)) {
    return Response::forbidden("only an administrator can close another user's connection");
  }
  const std::string reason = close_reason(request);
  if (request.audit.is_dry_run) {
    report_closing(context, *connection, request.report);
  } else if (!context.broker.connections->close(connection->info.name, reason)) {
    return Response::not_found();
  }
  return Response::no_content();
}

Response delete_connections_of_user(Context& context, Request& request) {
  if (!request.caller.administrator() && request.capture(0) != request.caller.user) {
    return Response::forbidden("only an administrator can close another user's connections");
  }
  const std::string reason = close_reason(request);
  const Scope scope{"", request.capture(0), request.caller.token, request.caller.administrator()};
  const auto all = context.broker.connections->list(scope);
  if (request.audit.is_dry_run) {
    request.report.notes.push_back("The user has " +
                                   counted(all.size(), "connection.", "connections.") +
                                   " Exclusive queues end with their connection.");
    return Response::no_content();
  }
  for (const Connection& connection : all)
    (void)context.broker.connections->close(connection->info.name, reason);  // It may have gone.
  return Response::no_content();
}

/// Sends the response of `close` once the connections have returned their deliveries.
void closing(Context& context, std::shared_ptr<Request> request, Responder responder,
             Response (*close)(Context&, Request&)) {
  const auto response = std::make_shared<Response>(close(context, *request));
  context.broker.connections->when_shards_caught_up(
      [responder, response] { responder.send(std::move(*response)); });
}

Result<Listing, Response> all_channels(Context& context, const Request& request) {
  return list_channels(context, request,
                       visible_connections(context, request.caller, {request.scope_vhost}));
}

Result<Listing, Response> channels_of_connection(Context& context, const Request& request) {
  const auto connection = find_connection(context, request);
  if (!connection) return connection.error();
  return list_channels(context, request, {*connection});
}

Response get_connection(Context& context, const Request& request) {
  const auto connection = find_connection(context, request);
  if (!connection) return connection.error();
  return stats_response(request, [&](JsonWriter& out, const StatsRange& range) {
    put_connection(out, context, **connection, range.data_rates);
  });
}

void amend_closed_connection(AuditEvent& event, const Request&, const Json&, bool) {
  event.vhost = audit_text(event.old_value, "vhost");
  event.new_value = nullptr;  // The connection may still be saying goodbye.
}

}  // namespace

void add_connection_routes(Router& router, Context& context) {
  const Routes add{router, context, "Connections"};
  const char *one = "/api/connections/{name}", *of_user = "/api/connections/username/{user}";
  // The lists show only what may_see() allows, so their vhost needs no permissions.
  add.list("/api/connections", in_vhost(bound(list_connections, false), SeesAll::everyone),
           "Lists connections")
      .query({kStats})
      .also("/api/vhosts/{vhost}/connections");
  add.list(of_user, bound(list_connections, true), "Lists a user's connections").query({kStats});
  add(kDelete, of_user, bound(closing, delete_connections_of_user), "Closes a user's connections")
      .on(Work::survey)
      .query({"reason"})
      .audit({"user", "close", "closed the user's connections"})
      .says({"the connections of user {user}", "close", "Closed"})
      .dry_run(DryRun::checked);
  add(kGet, one, get_connection, "Shows a connection").query({kStats, "columns"});
  add(kDelete, one, bound(closing, delete_connection),
      "Closes a connection; the client receives the header X-Reason or `reason`")
      .on(Work::survey)
      .query({"reason"})
      .audit({"connection", "close", "closed the connection", one, "",
              "user vhost user_provided_name", amend_closed_connection})
      .says({"the connection {name}", "close", "Closed"})
      .dry_run(DryRun::checked);
  add.list("/api/connections/{name}/channels", channels_of_connection, "Lists its channels")
      .query({kStats});
  add.list("/api/channels", in_vhost(all_channels, SeesAll::everyone), "Lists channels")
      .query({kStats})
      .also("/api/vhosts/{vhost}/channels");
  add(kGet, "/api/channels/{name}", get_channel, "Shows a channel and its consumers")
      .on(Work::listing)
      .query({kStats, "columns"});
}

}  // namespace tarry::http
