// Health checks: 200 {"status": "ok"}, or 503 with a reason.
#include <algorithm>

#include "http/api/common.h"
#include "http/json/cluster_view.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/runtime/duration.h"

namespace tarry::http {
namespace {

Response healthy() { return Response::json(Json{{"status", "ok"}}); }

/// Returns 503 with the reason added to `details`.
Response unhealthy(Json details, std::string_view reason) {
  details["status"] = "failed";
  details["reason"] = reason;
  return Response::json(details, 503);
}

// -- The checks of a cluster and its members

/// A check is about the node that the parameter `node` names, or else about the node to which the
/// client has connected.
std::string checked_node(const ClusterStatus& status, const Request& request) {
  const std::string* named = request.query_value("node");
  if (named != nullptr && !named->empty()) return member_name(*named);
  return request.via_node.empty() ? status.node : request.via_node;
}

/// A node that has only just started may pass clients on before the leader lists it.
bool names_no_member(const ClusterStatus& status, const Request& request, const std::string& node) {
  return node != status.node && node != request.via_node && find_member(status, node) == nullptr;
}

/// Says why the cluster could not go on without the node or its machine, or returns "".
std::string why_critical(const ClusterStatus& status, const std::string& node, uint32_t needed) {
  const ClusterMember* member = find_member(status, node);
  // Even a node that is not in sync may share its machine with a member of etcd.
  std::string etcd_problem = status.etcd.critical ? status.etcd.problem : "";
  if (member == nullptr || !member->in_sync) return etcd_problem;
  const auto others = std::ranges::count_if(status.members, [&](const ClusterMember& other) {
    return other.name != node && other.in_sync && other.running &&
           (other.connected || other.name == status.node);
  });
  if (others < needed) {
    return "without node " + node + ", the number of running nodes in sync would be " +
           std::to_string(others) + ", but must be at least " + std::to_string(needed);
  }
  // Unless it can change its state in etcd, the cluster cannot elect a leader or leave a node out.
  if (!status.coordinator_reachable)
    return "the cluster cannot go on without node " + node + " while etcd is not reachable";
  return etcd_problem.empty() ? status.waiting_for : etcd_problem;
}

/// Fails if fewer than `needed` running nodes would be in sync without the checked one, or if etcd
/// would not see the cluster through. Like RabbitMQ's check, it passes for the only member, which
/// could otherwise never be stopped.
Response node_is_critical(const ClusterStatus& status, const Request& request, uint32_t needed) {
  const std::string node = checked_node(status, request);
  if (names_no_member(status, request, node)) return Response::not_found();
  const std::string why = status.members.size() == 1 ? "" : why_critical(status, node, needed);
  if (why.empty()) return healthy();
  // RabbitMQ's tools expect a list of queues. All queues have the same replicas here.
  const Json all_queues{{"name", "(all queues)"},
                        {"readable_name", "all queues of cluster '" + status.cluster + "'"},
                        {"virtual_host", "(all vhosts)"},
                        {"type", "quorum"}};
  return unhealthy(Json{{"node", api_node_name(node)}, {"queues", Json::array({all_queues})}}, why);
}

/// A node that has passed the request on runs, even if it has no lease.
Response follower_health(const ClusterMember& member, bool passed_request) {
  if (!member.running && !passed_request)
    return unhealthy(Json{{"alarms", Json::array()}}, "node " + member.name + " is not running");
  if (member.trouble.empty()) return healthy();
  const Json alarm{{"node", api_node_name(member.name)},
                   {"resource", "replication"},
                   {"reason", member.trouble}};
  return unhealthy(Json{{"alarms", Json::array({alarm})}},
                   "There are alarms in effect on the node");
}

/// It passes while the cluster cannot confirm. A rolling update that waits for this check would
/// otherwise never get to the nodes that the cluster lacks.
Response node_is_in_sync(const ClusterStatus& status, const Request& request) {
  const std::string& node = request.via_node.empty() ? status.node : request.via_node;
  const ClusterMember* member = find_member(status, node);
  if (member != nullptr && member->in_sync && (member->connected || node == status.node))
    return healthy();
  return unhealthy(Json::object(), "node " + node + " is not in sync");
}

Response all_members_run(const ClusterStatus& status, const Request&) {
  const auto running = std::ranges::count_if(status.members, &ClusterMember::running);
  if (static_cast<size_t>(running) == status.members.size()) return healthy();
  return unhealthy(Json::object(), "not all members are running (" + std::to_string(running) +
                                       " of " + std::to_string(status.members.size()) + ")");
}

Response confirms_need_node(const ClusterStatus& status, const Request& request) {
  return node_is_critical(status, request, status.min_in_sync);
}

Response failover_needs_node(const ClusterStatus& status, const Request& request) {
  return node_is_critical(status, request, 1);
}

/// Returns the answer of a failed check if the broker leads a cluster that cannot confirm messages.
std::optional<Response> cannot_confirm(const Context& context) {
  if (context.cluster == nullptr) return std::nullopt;
  const std::string why = why_not_confirming(context.cluster->status());
  if (why.empty()) return std::nullopt;
  return unhealthy(Json::object(), why);
}

/// Answers the check of local alarms if the request is about a follower.
std::optional<Response> follower_alarms(const Context& context, const Request& request) {
  if (context.cluster == nullptr) return std::nullopt;
  const ClusterStatus status = context.cluster->status();
  const std::string node = checked_node(status, request);
  if (node == status.node) return std::nullopt;
  if (names_no_member(status, request, node)) return Response::not_found();
  const ClusterMember* member = find_member(status, node);
  return member == nullptr ? healthy() : follower_health(*member, node == request.via_node);
}

/// Answers RabbitMQ 3's check of a node if `name` is a follower, or no member of the cluster.
std::optional<Response> named_follower_health(const Context& context, const std::string& name) {
  if (context.cluster == nullptr) return std::nullopt;
  const ClusterStatus status = context.cluster->status();
  if (member_name(name) == status.node) return std::nullopt;
  const ClusterMember* member = find_member(status, name);
  if (member == nullptr) return Response::not_found();
  return cannot_confirm(context).value_or(follower_health(*member, false));
}

/// Adds the checks that can fail only in a cluster.
void add_cluster_health_routes(Router& router, Context& context) {
  using Check = Response (*)(const ClusterStatus&, const Request&);
  const Routes checks{router, context, "Health"};
  const auto add = [&](const std::string& name, Check check, const char* summary) {
    const auto serve = [check](Context& in, const Request& request) {
      return in.cluster == nullptr ? healthy() : check(in.cluster->status(), request);
    };
    return checks(kGet, "/api/health/checks/" + name, serve, summary, "200 503");
  };
  add("node-is-quorum-critical", confirms_need_node,
      "Checks that enough nodes stay in sync for confirms if the node stops")
      .query({"node"});
  add("node-is-mirror-sync-critical", failover_needs_node,
      "Checks that another node in sync can take over if the node stops")
      .query({"node"});
  add("node-is-in-sync", node_is_in_sync,
      "Checks that the node to which the client has connected is in sync")
      .needs(Access::anyone);
  add("reached-target-cluster-size", all_members_run, "Checks that all members are running")
      .needs(Access::anyone);
}

// -- The checks of the broker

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
