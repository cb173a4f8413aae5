#include "http/json/cluster_view.h"

#include <algorithm>

namespace tarry::http {
namespace {

Json cluster_member_json(const ClusterMember& member) {
  return Json{{"name", member.name},
              {"running", member.running},
              {"role", role_name(member.role)},
              {"in_sync", member.in_sync},
              {"address", member.address},
              {"version", member.version},
              {"format_min", member.format_min},
              {"format_max", member.format_max},
              {"data_epoch", member.data_epoch},
              {"data_time_ms", member.data_time_ms},
              {"connected", member.connected},
              {"lag_bytes", member.lag_bytes},
              {"lag_ms", member.lag_ms},
              {"copied_bytes", member.copied_bytes},
              {"bytes_to_copy", member.bytes_to_copy},
              {"trouble", member.trouble}};
}

Json etcd_member_json(const EtcdMember& member) {
  return Json{{"id", member.id},
              {"name", member.name},
              {"url", member.url},
              {"version", member.version},
              {"voting", member.voting},
              {"leader", member.leader},
              {"up", member.up ? Json(*member.up) : Json()},
              {"size_bytes", member.size_bytes},
              {"trouble", member.trouble}};
}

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
  if (!member.connected) return;
  out.gauge("tarrymq_cluster_follower_lag_bytes",
            "Bytes that the follower has not yet acknowledged",
            static_cast<double>(member.lag_bytes), labels);
  out.gauge("tarrymq_cluster_follower_lag_seconds",
            "Age of the oldest change that the follower has not yet acknowledged",
            static_cast<double>(member.lag_ms) / 1000, labels);
}

}  // namespace

std::string api_node_name(std::string_view member) { return "tarrymq@" + std::string(member); }

std::string member_name(std::string_view name) {
  for (const std::string_view prefix : {"tarrymq@", "rabbit@"}) {
    if (name.size() > prefix.size() && name.starts_with(prefix))
      return std::string(name.substr(prefix.size()));
  }
  return std::string(name);
}

const ClusterMember* find_member(const ClusterStatus& status, std::string_view name) {
  const auto found = std::ranges::find(status.members, member_name(name), &ClusterMember::name);
  return found == status.members.end() ? nullptr : &*found;
}

Json member_names_json(const ClusterStatus& status, bool only_running) {
  Json names = Json::array();
  for (const ClusterMember& member : status.members) {
    if (member.running || !only_running) names.push_back(api_node_name(member.name));
  }
  return names;
}

const char* role_name(NodeRole role) {
  return role == NodeRole::leader ? "leader" : role == NodeRole::follower ? "follower" : "waiting";
}

std::string why_not_confirming(const ClusterStatus& status) {
  if (status.confirming) return "";
  if (!status.waiting_for.empty()) return status.waiting_for;
  if (status.role == NodeRole::leader) return "Too few nodes are in sync to confirm messages.";
  return status.leader.empty() ? "The cluster has no leader."
                               : "Node " + status.node + " cannot pass clients on to the leader " +
                                     status.leader + ".";
}

Json cluster_json(const ClusterStatus& status) {
  Json members = Json::array();
  for (const ClusterMember& member : status.members) members.push_back(cluster_member_json(member));
  Json etcd_members = Json::array();
  for (const EtcdMember& member : status.etcd.members)
    etcd_members.push_back(etcd_member_json(member));
  return Json{{"clustered", true},
              {"cluster", status.cluster},
              {"node", status.node},
              {"role", role_name(status.role)},
              {"epoch", status.epoch},
              {"leader", status.leader},
              {"min_in_sync", status.min_in_sync},
              {"format", status.format},
              {"confirming", status.confirming},
              {"waiting_for", status.waiting_for},
              {"coordinator_reachable", status.coordinator_reachable},
              {"coordinator_error", status.coordinator_error},
              {"etcd_members", std::move(etcd_members)},
              {"etcd_alarms", status.etcd.alarms},
              {"etcd_size_bytes", status.etcd.size_bytes},
              {"etcd_problem", status.etcd.problem},
              {"lease_age_ms", status.lease_age_ms ? Json(*status.lease_age_ms) : Json()},
              {"leader_changes", status.leader_changes},
              {"members", std::move(members)}};
}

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
  out.gauge("tarrymq_cluster_confirming", "1 if this node leads and enough nodes are in sync",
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
  for (const ClusterMember& member : status.members) {
    if (member.name != status.node) put_follower_metrics(out, member);
  }
}

void put_own_identity(MetricsText& out, std::string_view version, std::string_view node,
                      std::string_view cluster) {
  out.gauge("tarrymq_build_info", "The version of TarryMQ, as a label", 1, {{"version", version}});
  out.gauge("tarrymq_identity_info", "The names of the node and the cluster, as labels", 1,
            {{"node", node}, {"cluster", cluster}});
}

}  // namespace tarry::http
