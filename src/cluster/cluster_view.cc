#include "cluster/cluster_view.h"

#include "tarrymq/runtime/log.h"

namespace tarry::cluster {

ClusterView::ClusterView(const Coordinator::Snapshot& snapshot)
    : known(true), revision(snapshot.revision) {
  for (const auto& [key, entry] : snapshot.entries) {
    if (key == kStateKey) {
      state_revision = entry.revision;
      state = decode_state(entry.value);
    } else if (key == kLeaderKey) {
      leader_revision = entry.revision;
      leader_lease = entry.lease;
      leader = decode_leader(entry.value);
    } else if (key.starts_with(kNodeKeyPrefix)) {
      nodes[key.substr(sizeof kNodeKeyPrefix - 1)] = {
          decode_node(entry.value).value_or(NodeRecord{}), entry.revision, entry.lease};
    }
  }
}

const ClusterView::Registered* ClusterView::find(const std::string& node) const {
  const auto found = nodes.find(node);
  return found == nodes.end() ? nullptr : &found->second;
}

bool ClusterView::is_cut_off(const std::string& node, uint32_t needed) const {
  uint32_t reaching = 1;
  for (const auto& [name, other] : nodes) {
    if (name != node && !other.unreached.contains(node)) ++reaching;
  }
  return reaching < needed;
}

std::string ClusterView::node_ahead_of(const ClusterState& known_state) const {
  for (const auto& [name, node] : nodes) {
    if (node.cluster_id == known_state.cluster_id && !known_state.descends_from(node.seen))
      return name;
  }
  return "";
}

std::string ClusterView::fault_for(const MemberRecord& member) const {
  constexpr char kAdvice[] = "Start all nodes that are left and run tarrymqctl cluster recover.";
  const bool joined = !member.cluster_id.empty();
  if (!state && state_revision != 0)
    return fmt::format("The cluster's state in etcd cannot be parsed. {}", kAdvice);
  if (!state) {
    bool existed = joined;
    for (const auto& [name, node] : nodes) existed = existed || !node.cluster_id.empty();
    if (!existed) return "";
    return fmt::format(
        "etcd has lost the cluster's state, or etcd_endpoints names another etcd. {}", kAdvice);
  }
  if (joined && state->cluster_id != member.cluster_id) {
    return "etcd describes another cluster of the same name than the one that this node's data "
           "belongs to. To join that cluster, stop this node and run tarrymq --set-data-aside. To "
           "keep this data, stop the nodes of that cluster and run tarrymqctl cluster recover.";
  }
  const std::string ahead = state->descends_from(member.seen) ? node_ahead_of(*state) : member.node;
  if (ahead.empty()) return "";
  return fmt::format(
      "etcd has an older state of the cluster than node {} has seen, perhaps because it was "
      "restored from a backup. {}",
      ahead, kAdvice);
}

}  // namespace tarry::cluster
