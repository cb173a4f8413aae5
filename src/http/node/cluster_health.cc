// The health checks of a cluster and its members.
#include <algorithm>

#include "http/json/cluster_view.h"
#include "http/node/health.h"

namespace tarry::http {
namespace {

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

}  // namespace

std::optional<Response> cannot_confirm(const Context& context) {
  if (context.cluster == nullptr) return std::nullopt;
  const std::string why = why_not_confirming(context.cluster->status());
  if (why.empty()) return std::nullopt;
  return unhealthy(Json::object(), why);
}

std::optional<Response> follower_alarms(const Context& context, const Request& request) {
  if (context.cluster == nullptr) return std::nullopt;
  const ClusterStatus status = context.cluster->status();
  const std::string node = checked_node(status, request);
  if (node == status.node) return std::nullopt;
  if (names_no_member(status, request, node)) return Response::not_found();
  const ClusterMember* member = find_member(status, node);
  return member == nullptr ? healthy() : follower_health(*member, node == request.via_node);
}

std::optional<Response> named_follower_health(const Context& context, const std::string& name) {
  if (context.cluster == nullptr) return std::nullopt;
  const ClusterStatus status = context.cluster->status();
  if (member_name(name) == status.node) return std::nullopt;
  const ClusterMember* member = find_member(status, name);
  if (member == nullptr) return Response::not_found();
  return cannot_confirm(context).value_or(follower_health(*member, false));
}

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

}  // namespace tarry::http
