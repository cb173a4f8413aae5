#include <algorithm>

#include "http/json/cluster_view.h"
#include "http/metrics/metrics.h"
#include "tarrymq/runtime/version.h"

namespace tarry::http {
namespace {

void put_etcd_metrics(MetricsText& out, const EtcdHealth& etcd) {
  out.gauge("tarrymq_cluster_etcd_members", "Members of etcd that vote",
            static_cast<double>(std::ranges::count_if(etcd.members, &EtcdMember::voting)));
  for (const EtcdMember& member : etcd.members) {
    if (!member.up.has_value()) continue;
    out.gauge("tarrymq_cluster_etcd_member_up", "1 if the member of etcd works for this node",
              *member.up ? 1 : 0,
              {{"member", member.name}, {"id", member.id}, {"url", member.url}});
  }
  out.gauge("tarrymq_cluster_etcd_alarms", "Alarms of etcd, such as that of a full database",
            static_cast<double>(etcd.alarms.size()));
  out.gauge("tarrymq_cluster_etcd_size_bytes", "Size of the largest database of etcd's members",
            static_cast<double>(etcd.size_bytes));
}

/// A follower that is not connected has no samples of its lag, because nobody knows it.
void put_follower_metrics(MetricsText& out, const ClusterMember& member) {
  const MetricsText::Labels labels{{"node", member.name}};
  out.gauge("tarrymq_cluster_follower_in_sync", "1 if the follower is in the in-sync set",
            member.in_sync ? 1 : 0, labels);
  out.gauge("tarrymq_cluster_follower_stalled_seconds",
            "Time for which the follower has been out of sync without its copy advancing",
            static_cast<double>(member.stalled_ms) / 1000, labels);
  if (!member.connected) return;
  if (member.clock_ahead_ms) {
    out.gauge("tarrymq_cluster_follower_clock_ahead_seconds",
              "Time of day of the follower minus that of the leader",
              static_cast<double>(*member.clock_ahead_ms) / 1000, labels);
  }
  out.gauge("tarrymq_cluster_follower_lag_bytes",
            "Bytes that the follower has not yet acknowledged",
            static_cast<double>(member.lag_bytes), labels);
  out.gauge("tarrymq_cluster_follower_lag_seconds",
            "Age of the oldest change that the follower has not yet acknowledged",
            static_cast<double>(member.lag_ms) / 1000, labels);
}

}  // namespace

void put_cluster_metrics(MetricsText& out, const ClusterStatus& status) {
  for (const NodeRole role : {NodeRole::leader, NodeRole::follower, NodeRole::waiting}) {
    out.gauge("tarrymq_cluster_role", "1 for the role that this node has, and 0 for the others",
              role == status.role ? 1 : 0, {{"role", role_name(role)}});
  }
  out.gauge("tarrymq_cluster_epoch", "Epoch of the cluster, which each election raises",
            static_cast<double>(status.epoch));
  out.gauge("tarrymq_cluster_members", "Nodes that belong to the cluster",
            static_cast<double>(status.members.size()));
  out.gauge("tarrymq_cluster_in_sync_nodes", "Nodes in the in-sync set, including the leader",
            static_cast<double>(std::ranges::count_if(status.members, &ClusterMember::in_sync)));
  out.gauge("tarrymq_cluster_min_in_sync_nodes", "Nodes that must be in sync for a confirm",
            status.min_in_sync);
  out.gauge("tarrymq_cluster_confirming",
            "1 if this node leads, its commits advance, and enough nodes are in sync",
            status.confirming ? 1 : 0);
  out.gauge("tarrymq_cluster_waiting", "1 if this node waits for other nodes, etcd or an operator",
            status.waiting_for.empty() ? 0 : 1);
  out.counter("tarrymq_cluster_leader_changes_total",
              "Changes of leader that this process has seen",
              static_cast<double>(status.leader_changes));
  out.gauge("tarrymq_cluster_etcd_reachable", "1 if this node can reach etcd",
            status.coordinator_reachable ? 1 : 0);
  put_etcd_metrics(out, status.etcd);
  if (status.lease_age_ms) {
    out.gauge("tarrymq_cluster_lease_age_seconds", "Time since this node last renewed its lease",
              static_cast<double>(*status.lease_age_ms) / 1000);
  }
  if (status.role != NodeRole::leader) return;
  out.gauge("tarrymq_cluster_upgradable_seconds",
            "Time for which all nodes have known a higher data format than the one in use",
            static_cast<double>(status.upgradable_ms.value_or(0)) / 1000);
  for (const ClusterMember& member : status.members) {
    out.gauge("tarrymq_cluster_node_trouble", "1 if the node reports a problem, as with its disk",
              member.trouble.empty() ? 0 : 1, {{"node", member.name}});
    if (member.name != status.node) put_follower_metrics(out, member);
  }
}

void put_own_identity(MetricsText& out, std::string_view version, std::string_view node,
                      std::string_view cluster) {
  out.gauge("tarrymq_build_info", "The version and the commit of TarryMQ, as labels", 1,
            {{"version", version}, {"commit", kCommit}});
  out.gauge("tarrymq_identity_info", "The names of the node and the cluster, as labels", 1,
            {{"node", node}, {"cluster", cluster}});
}

}  // namespace tarry::http
