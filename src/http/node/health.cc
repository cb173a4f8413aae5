// Health checks: 200 {"status": "ok"}, or 503 with a reason.
#include "http/node/health.h"

#include "http/api/common.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::http {

Response healthy() { return Response::json(Json{{"status", "ok"}}); }

Response unhealthy(Json details, std::string_view reason) {
  details["status"] = "failed";
  details["reason"] = reason;
  return Response::json(details, 503);
}

namespace {

Response alarms(Context& context) {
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
  const auto limit_ms = whole_number<uint64_t>(text);
  if (!limit_ms) return Response::bad_request("'" + text + "' is not a number of milliseconds");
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
                   "retries are late by up to " + std::to_string(worst_ms) + " ms; the limit is " +
                       text + " ms");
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

}  // namespace

void add_health_routes(Router& router, Context& context) {
  const std::string base = "/api/health/checks/";
  add_cluster_health_routes(router, context);
  router.add_direct(Method::get, base + "alarms", Access::management,
                    [&context](const Request&) { return alarms(context); });
  router.add_direct(Method::get, base + "local-alarms", Access::management,
                    [&context](const Request& request) {
                      return follower_alarms(context, request).value_or(alarms(context));
                    });
  // RabbitMQ 3 has this one check for everything.
  const auto leader_health = [&context](const Request&) {
    return cannot_confirm(context).value_or(alarms(context));
  };
  router.add_direct(Method::get, "/api/healthchecks/node", Access::management, leader_health);
  router.add_direct(Method::get, "/api/healthchecks/node/{node}", Access::management,
                    [&context, leader_health](const Request& request) {
                      auto answer = named_follower_health(context, request.capture(0));
                      return answer ? std::move(*answer) : leader_health(request);
                    });
  // These hold whenever a broker answers: its vhosts are up, and it leads all queues.
  for (const char* name :
       {"virtual-hosts", "metadata-store/initialized", "metadata-store/initialized/with-data",
        "quorum-queues-without-elected-leaders/all-vhosts",
        "quorum-queues-without-elected-leaders/all-vhosts/pattern/{pattern}"}) {
    router.add_direct(Method::get, base + name, Access::management,
                      [](const Request&) { return healthy(); });
  }
  for (const char* name :
       {"quorum-queues-without-elected-leaders/vhost/{vhost}",
        "quorum-queues-without-elected-leaders/vhost/{vhost}/pattern/{pattern}"}) {
    router.add_direct(
        Method::get, base + name, Access::any_tag, [&context](const Request& request) {
          return vhost_exists(context, request.capture(0)) ? healthy() : Response::not_found();
        });
  }
  router.add_direct(Method::get, base + "certificate-expiration/{within}/{unit}",
                    Access::management, bound(context, certificate_expiration));
  // As on RabbitMQ, these three need no login, so that load balancers and Kubernetes can call them.
  router.add_direct(Method::get, base + "below-node-connection-limit", Access::anyone,
                    bound(context, below_connection_limit));
  router.add_direct(
      Method::get, base + "is-in-service", Access::anyone, [&context](const Request&) {
        const bool draining =
            context.process != nullptr && context.process->drain().phase != DrainState::Phase::none;
        return draining ? unhealthy(Json::object(), "the broker is being drained")
                        : cannot_confirm(context).value_or(healthy());
      });
  router.add_direct(Method::get, base + "ready-to-serve-clients", Access::anyone,
                    bound(context, ready_to_serve));
  router.add_direct(Method::get, base + "retries-on-time/{limit_ms}", Access::management,
                    Work::survey, bound(context, retries_on_time));
  router.add_direct(Method::get, base + "port-listener/{port}", Access::management,
                    bound(context, port_listener));
  router.add_direct(Method::get, base + "protocol-listener/{protocol}", Access::management,
                    bound(context, protocol_listener));
  router.add_direct(Method::get, "/api/aliveness-test/{vhost}", Access::management,
                    [&context](const Request& request) {
                      if (auto refusal = vhost_refusal(context, request, request.capture(0), false))
                        return std::move(*refusal);
                      return cannot_confirm(context).value_or(healthy());
                    });
}

}  // namespace tarry::http
