#include "http/failures/cluster_concerns.h"

#include "http/json/cluster_view.h"

namespace tarry::http {

void find_cluster_trouble(const ClusterStatus& status, const Caller& caller,
                          const TakeConcern& add) {
  const auto trouble = [&add](const std::string& subject, bool needs_action, std::string text) {
    add({.kind = ConcernKind::cluster,
         .needs_action = needs_action,
         .text = std::move(text),
         .subject = subject,
         .audience = Audience::monitoring});
  };
  if (!status.confirming) {
    Concern concern{ConcernKind::cluster, true,
                    "The cluster cannot confirm messages, so publishers wait.", 1};
    if (caller.monitoring()) {
      concern.text += " " + why_not_confirming(status);
      concern.audience = Audience::monitoring;
    }
    add(std::move(concern));
  }
  if (status.confirming && !status.waiting_for.empty())
    trouble("waiting", true, status.waiting_for);
  if (!status.coordinator_reachable)
    trouble("etcd", true, "The leader cannot reach etcd, so a node that fails cannot be replaced.");
  if (!status.etcd.problem.empty()) trouble("etcd", status.etcd.critical, status.etcd.problem);
  for (const ClusterMember& member : status.members) {
    const std::string node = "Node " + member.name;
    if (!member.running) {
      trouble(node, true, node + " is down.");
    } else if (!member.trouble.empty()) {
      trouble(node, true, node + " has a problem: " + member.trouble);
    } else if (member.name != status.node && !member.connected) {
      trouble(node, true, node + " is not connected to the leader.");
    } else if (!member.in_sync) {
      trouble(node, false, node + " is catching up.");
    }
  }
}

}  // namespace tarry::http
