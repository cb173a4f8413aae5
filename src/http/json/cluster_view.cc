#include "http/json/cluster_view.h"

#include <algorithm>

namespace tarry::http {
namespace {

Json cluster_member_json(const ClusterMember& member) {
  return Json{{"name", member.name},
              {"running", member.running},
              {"role", role_name(member.role)},
              {"in_sync", member.in_sync},
              {"preferred", member.preferred},
              {"address", member.address},
              {"version", member.version},
              {"commit", member.commit},
              {"format_min", member.format_min},
              {"format_max", member.format_max},
              {"data_epoch", member.data_epoch},
              {"data_time_ms", member.data_time_ms},
              {"connected", member.connected},
              {"lag_bytes", member.lag_bytes},
              {"lag_ms", member.lag_ms},
              {"copied_bytes", member.copied_bytes},
              {"bytes_to_copy", member.bytes_to_copy},
              {"stalled_ms", member.stalled_ms},
              {"wipe", member.wipe},
              {"clock_ahead_ms", or_null(member.clock_ahead_ms)},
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
              {"upgradable_ms", or_null(status.upgradable_ms)},
              {"confirming", status.confirming},
              {"waiting_for", status.waiting_for},
              {"preference", status.preference},
              {"coordinator_reachable", status.coordinator_reachable},
              {"coordinator_error", status.coordinator_error},
              {"etcd_members", std::move(etcd_members)},
              {"etcd_alarms", status.etcd.alarms},
              {"etcd_size_bytes", status.etcd.size_bytes},
              {"etcd_problem", status.etcd.problem},
              {"lease_age_ms", or_null(status.lease_age_ms)},
              {"leader_changes", status.leader_changes},
              {"members", std::move(members)}};
}

}  // namespace tarry::http
