// Health checks: 200 {"status": "ok"}, or 503 with a reason.
#include "http/node/health.h"

#include "http/api/common.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/runtime/duration.h"

namespace tarry::http {

Response healthy() { return Response::json(Json{{"status", "ok"}}); }

Response unhealthy(Json details, std::string_view reason) {
  details["status"] = "failed";
  details["reason"] = reason;
  return Response::json(details, 503);
}

namespace {

Response alarms(Context& context, const Request&) {
  const OverviewInfo info = context.broker.node->status();
  Json list = Json::array();
  if (info.disk_alarm)
    list.push_back(
        Json{{"node", context.node}, {"resource", "disk"}, {"reason", info.disk_alarm_reason}});
  if (info.memory_alarm) list.push_back(Json{{"node", context.node}, {"resource", "memory"}});
  if (!info.read_alarm.empty())
    list.push_back(Json{{"node", context.node}, {"resource", "read"}, {"reason", info.read_alarm}});
  if (list.empty()) return healthy();
  return unhealthy(Json{{"alarms", std::move(list)}}, "There are alarms in effect in the broker");
}

Response port_listener(Context& context, const Request& request) {
  const std::string& text = request.capture(0);
  const auto port = whole_number<uint16_t>(text);
  if (!port) return Response::bad_request("'" + text + "' is not a port number");
  Json ports = Json::array();
  for (const ListenerInfo& listener : context.broker.node->status().listeners) {
    if (listener.port == port) return Response::json(Json{{"status", "ok"}, {"port", *port}});
    ports.push_back(listener.port);
  }
  return unhealthy(Json{{"missing", *port}, {"ports", std::move(ports)}}, "No active listener");
}

/// RabbitMQ takes "amqp091", "amqp" and so on for the same listener.
std::string_view protocol_of(std::string_view name) {
  if (name == "amqp091" || name == "amqp0.9.1" || name == "amqp0-9-1") return "amqp";
  if (name == "amqps" || name == "amqp091s") return "amqp/ssl";
  return name;
}

Response protocol_listener(Context& context, const Request& request) {
  const std::string& wanted = request.capture(0);
  Json protocols = Json::array();
  for (const ListenerInfo& listener : context.broker.node->status().listeners) {
    if (protocol_of(listener.protocol) == protocol_of(wanted)) {
      return Response::json(Json{{"status", "ok"}, {"protocol", wanted}});
    }
    protocols.push_back(listener.protocol);
  }
  return unhealthy(Json{{"missing", wanted}, {"protocols", std::move(protocols)}},
                   "No active listener");
}

Response below_connection_limit(Context& context, const Request&) {
  if (context.process == nullptr || !context.process->at_connection_limit()) return healthy();
  return unhealthy(Json::object(), "node connection limit is reached (connections_max)");
}

/// Passes if there is an AMQP listener with room for a connection, and nothing blocks publishers.
Response ready_to_serve(Context& context, const Request& request) {
  if (auto failed = cannot_confirm(context)) return std::move(*failed);
  const OverviewInfo info = context.broker.node->status();
  const bool amqp =
      std::any_of(info.listeners.begin(), info.listeners.end(), [](const ListenerInfo& listener) {
        return protocol_of(listener.protocol) == "amqp" ||
               protocol_of(listener.protocol) == "amqp/ssl";
      });
  if (!amqp) return unhealthy(Json::object(), "there is no AMQP listener");
  if (info.disk_alarm || info.memory_alarm)
    return unhealthy(Json::object(), "publishers are blocked by an alarm");
  return below_connection_limit(context, request);
}

/// Fails when the oldest due message of any companion is late by more than the limit (ours;
/// retry-spec 23 is the reason why some ms of lateness are the rule). What only finds no room in
/// its queue, since nobody consumes what came back before, is not late.
Response retries_on_time(Context& context, const Request& request) {
  const std::string& text = request.capture(0);
  constexpr DurationRule kRule{1, 0, INT64_MAX};
  const auto limit_ms = parse_duration_ms(text, kRule);
  if (!limit_ms) return Response::bad_request("'" + text + "' is not " + duration_form(kRule));
  const uint64_t now_ms = context.broker.node->now().floor_ms();
  struct LateQueue {
    std::string vhost, name;
    uint64_t late_ms;
  };
  std::vector<LateQueue> found;
  // A probe with the tag monitoring checks all vhosts, but it sees only the queues that it may
  // list.
  auto checked = VhostFilter::for_totals(context, request.caller);
  context.broker.queues->each(checked.scope(""), [&](const QueueSummary& queue) {
    const uint64_t owed_ms = queue.numbers[Figure::owed_since_ms];
    if (queue.internal && owed_ms != 0 && owed_ms + *limit_ms < now_ms)
      found.push_back({queue.vhost, queue.owner, now_ms - owed_ms});
  });
  Json late = Json::array();
  uint64_t worst_ms = 0;
  VhostFilter visible(context, request.caller);
  for (const LateQueue& queue : found) {
    if (!checked(queue.vhost)) continue;
    worst_ms = std::max(worst_ms, queue.late_ms);
    if (!visible(queue.vhost)) continue;
    late.push_back(Json{{"vhost", queue.vhost}, {"queue", queue.name}, {"late_ms", queue.late_ms}});
  }
  if (worst_ms == 0) return healthy();
  return unhealthy(Json{{"late", std::move(late)}, {"limit_ms", *limit_ms}},
                   "retries are late by up to " + duration_text(worst_ms) + "; the limit is " +
                       duration_text(*limit_ms));
}

/// Fails when a certificate of a listener expires within so many days, weeks, months or years.
Response certificate_expiration(Context& context, const Request& request) {
  const std::string &text = request.capture(0), &unit = request.capture(1);
  const auto within = whole_number<uint64_t>(text);
  const int64_t days = unit == "days"     ? 1
                       : unit == "weeks"  ? 7
                       : unit == "months" ? 31
                       : unit == "years"  ? 366
                                          : 0;
  if (!within || days == 0 || *within > 100'000) {
    return Response::bad_request("'" + text + " " + unit +
                                 "': expected a number and a unit (days, weeks, months or years)");
  }
  const OverviewInfo info = context.broker.node->status();
  const uint64_t now_ms = context.broker.node->time_of_day().from_broker_ms(info.now_ms);
  const int64_t limit_s =
      static_cast<int64_t>(now_ms / 1000) + static_cast<int64_t>(*within) * days * 86'400;
  Json expired = Json::array();
  for (const ListenerInfo& listener : info.listeners) {
    if (!listener.certificate_until_s || *listener.certificate_until_s > limit_s) continue;
    expired.push_back(Json{{"name", listener.protocol},
                           {"interface", listener.addresses.front()},
                           {"port", listener.port},
                           {"certfile_expires_at", *listener.certificate_until_s}});
  }
  if (expired.empty()) return healthy();
  return unhealthy(Json{{"expired", std::move(expired)}}, "Certificates expiring");
}

Response local_alarms(Context& context, const Request& request) {
  return follower_alarms(context, request).value_or(alarms(context, request));
}

/// RabbitMQ 3 has this one check for everything.
Response node_health(Context& context, const Request& request) {
  if (!request.captures.empty()) {
    if (auto answer = named_follower_health(context, request.capture(0))) return std::move(*answer);
  }
  return cannot_confirm(context).value_or(alarms(context, request));
}

Response vhost_health(Context& context, const Request& request) {
  return vhost_exists(context, request.capture(0)) ? healthy() : Response::not_found();
}

Response is_in_service(Context& context, const Request&) {
  if (context.process != nullptr && context.process->drain().phase != DrainState::Phase::none)
    return unhealthy(Json::object(), "the broker is being drained");
  return cannot_confirm(context).value_or(healthy());
}

Response aliveness(Context& context, const Request&) {
  return cannot_confirm(context).value_or(healthy());
}

}  // namespace

void add_health_routes(Router& router, Context& context) {
  add_cluster_health_routes(router, context);
  const std::string base = "/api/health/checks/";
  const std::string leaderless = base + "quorum-queues-without-elected-leaders/";
  const Routes checks{router, context, "Health"};
  const auto add = [&](std::string_view path, const Serve& serve, const char* summary) {
    return checks(kGet, path, serve, summary, "200 503");
  };
  const auto passes = [](Context&, const Request&) { return healthy(); };
  add(base + "alarms", alarms, "Checks that there is no memory, disk or read alarm");
  add(base + "local-alarms", local_alarms,
      "Checks that the node has no alarm, or that a follower runs and reports no trouble")
      .query({"node"});
  add("/api/healthchecks/node", node_health,
      "Checks that the node runs and has no alarm, and that the cluster can confirm (RabbitMQ 3)")
      .also("/api/healthchecks/node/{node}");
  add(base + "virtual-hosts", passes, "Always passes, because vhosts are always running");
  add(base + "metadata-store/initialized", passes,
      "Always passes, because definitions are loaded at startup")
      .also(base + "metadata-store/initialized/with-data");
  add(leaderless + "all-vhosts", passes, "Always passes, because this node leads all queues")
      .also(leaderless + "all-vhosts/pattern/{pattern}");
  add(leaderless + "vhost/{vhost}", vhost_health, "Passes if the vhost exists")
      .needs(Access::any_tag)
      .also(leaderless + "vhost/{vhost}/pattern/{pattern}");
  add(base + "certificate-expiration/{within}/{unit}", certificate_expiration,
      "Checks that no certificate expires within the given time");
  // As on RabbitMQ, these three need no login, so that load balancers and Kubernetes can call them.
  add(base + "below-node-connection-limit", below_connection_limit,
      "Checks that fewer AMQP connections are open than connections_max allows")
      .needs(Access::anyone);
  add(base + "is-in-service", is_in_service,
      "Checks that the broker is not being drained, and that its cluster can confirm")
      .needs(Access::anyone);
  add(base + "ready-to-serve-clients", ready_to_serve,
      "Checks that there is an AMQP listener with room for a connection, that no alarm blocks "
      "publishers, and that the cluster can confirm")
      .needs(Access::anyone);
  add(base + "retries-on-time/{limit_ms}", retries_on_time,
      "Checks that no retry is overdue by more than the limit")
      .on(Work::survey);
  add(base + "port-listener/{port}", port_listener, "Checks that the broker listens on the port");
  add(base + "protocol-listener/{protocol}", protocol_listener,
      "Checks that the broker has a listener for the protocol");
  add("/api/aliveness-test/{vhost}", in_vhost(aliveness, SeesAll::nobody),
      "Checks that the vhost exists, that the broker responds, and that its cluster can confirm");
}

}  // namespace tarry::http
