// The status of a cluster, and the commands of its operators.
#include "http/api/common.h"
#include "http/json/cluster_view.h"
#include "tarrymq/runtime/log.h"

namespace tarry::http {
namespace {

/// Returns the function that logs the outcome of a command and answers the request with it.
ClusterControl::Done cluster_answer(const std::shared_ptr<Request>& asked, Responder responder) {
  const Request& request = *asked;
  const std::string who = request.caller.user.empty() ? "a caller with the cluster secret"
                                                      : "user '" + request.caller.user + "'";
  return [asked, asked_by = who + " from " + request.peer_host, responder = std::move(responder)](
             const Result<std::string, ClusterControl::Refusal>& result) {
    if (result) {
      log_for("http")->info("cluster command of {}: {}", asked_by, *result);
      asked->report.summary = *result;
      return responder.send(Response::json(Json{{"message", *result}}));
    }
    using Kind = ClusterControl::Refusal::Kind;
    const auto [kind, text] = result.error();
    responder.send(kind == Kind::not_found  ? Response::not_found(text)
                   : kind == Kind::conflict ? Response::error(409, "conflict", text)
                                            : Response::error(503, "unavailable", text));
  };
}

Response try_hand_over(const ClusterStatus& status, const std::string& node, Report& report) {
  const ClusterMember* member = find_member(status, node);
  if (!node.empty() && member == nullptr) return Response::not_found("no node '" + node + "'");
  if (node == status.node) {
    report.summary = "Node '" + node + "' already leads, and will keep the lead.";
    return Response::no_content();
  }
  if (member != nullptr && !member->running)
    return Response::error(409, "conflict", "Node " + node + " is not running.");
  report.summary = "This will hand the lead over from node '" + status.node + "' to " +
                   (node.empty() ? "another node." : "node '" + node + "'.");
  report.notes = {"Confirmed messages stay, and unacknowledged ones will be delivered again."};
  report.warnings = {"All clients will be disconnected and must reconnect.",
                     "Transient messages and transient queues will be lost for good."};
  report.facts = status.node;
  return Response::no_content();
}

void hand_over_lead(ClusterControl& cluster, const std::shared_ptr<Request>& request,
                    Responder responder) {
  BodyReader reader(*request);
  const std::string node = member_name(reader.text("node"));
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  if (request->audit.is_dry_run)
    return responder.send(try_hand_over(cluster.status(), node, request->report));
  cluster.hand_over(node, cluster_answer(request, std::move(responder)));
}

void forget_member(ClusterControl& cluster, const std::shared_ptr<Request>& request,
                   Responder responder) {
  cluster.forget(member_name(request->capture(0)), cluster_answer(request, std::move(responder)));
}

void finish_cluster_upgrade(ClusterControl& cluster, const std::shared_ptr<Request>& request,
                            Responder responder) {
  if (const auto body = body_object(*request); !body) return responder.send(body.error());
  cluster.finish_upgrade(cluster_answer(request, std::move(responder)));
}

void recover_cluster(ClusterControl& cluster, const std::shared_ptr<Request>& request,
                     Responder responder) {
  BodyReader reader(*request);
  const bool accept_loss = reader.flag("accept_loss", false);
  if (auto refusal = reader.refusal()) return responder.send(std::move(*refusal));
  cluster.recover(accept_loss, cluster_answer(request, std::move(responder)));
}

}  // namespace

void add_cluster_routes(Router& router, ClusterControl* cluster) {
  const auto show = [cluster](const std::shared_ptr<Request>&, const Responder& responder) {
    responder.send(Response::json(cluster == nullptr
                                      ? Json{{"clustered", false}, {"members", Json::array()}}
                                      : cluster_json(cluster->status())));
  };
  router.add(kGet, "/api/cluster", Access::monitoring, show, "Cluster",
             "Shows the leader, the members, which of them are in sync, and the state of etcd");
  const auto add = [&](Method method, const char* path, auto command, const char* summary) {
    const auto serve = [=](const std::shared_ptr<Request>& request, Responder responder) {
      if (cluster != nullptr) return command(*cluster, request, std::move(responder));
      responder.send(Response::error(
          409, "conflict", "this broker runs as a single node, because etcd_endpoints is not set"));
    };
    return router.add(method, path, Access::administrator, serve, "Cluster", summary,
                      "200 409 503");
  };
  add(kPost, "/api/cluster/hand-over", hand_over_lead,
      "Gives the lead to the named node, or to any node that is in sync")
      .body({"node"})
      .audit({"cluster", "hand_over", "handed the lead over"})
      .says({"the lead", "hand over", "Handed over"})
      .dry_run(DryRun::checked);
  add(kDelete, "/api/cluster/nodes/{name}", forget_member, "Removes a node that is not running")
      .audit({"cluster", "delete", "removed the node"});
  add(kPost, "/api/cluster/finish-upgrade", finish_cluster_upgrade,
      "Raises the data format to the newest one that all members know")
      .audit({"cluster", "finish_upgrade", "finished the upgrade"});
  add(kPost, "/api/cluster/recover", recover_cluster,
      "Makes the running node with the newest data the only one in sync; without accept_loss it "
      "only says what may be lost")
      .body({{"accept_loss", Field::flag}})
      .audit({"cluster", "recover", "recovered the cluster"});
}

bool is_cluster_route(const Route& route) {
  return route.text == "/api/cluster" || route.text.starts_with("/api/cluster/");
}

}  // namespace tarry::http
