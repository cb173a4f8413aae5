#include "cluster/status_report.h"

namespace tarry::cluster {
namespace {

void add_leaders_knowledge(const Leader& leader, ClusterMember& member) {
  const ClusterState& state = leader.set().state();
  const FollowerLinks::Peer* peer = leader.links().served_node(member.name);
  const auto in_sync = state.in_sync.find(member.name);
  if (peer == nullptr && in_sync == state.in_sync.end()) return;
  const FollowerProgress progress = leader.source().progress(
      peer != nullptr ? peer->id : member_id(member.name, in_sync->second));
  member.lag_bytes = progress.lag_bytes;
  member.lag_ms = progress.lag_ms;
  member.copied_bytes = progress.copied_bytes;
  member.bytes_to_copy = progress.bytes_to_copy;
  if (!progress.trouble.empty()) {
    member.disk_alarm = true;
    member.trouble = progress.trouble;
  }
  if (peer == nullptr) return;
  member.running = member.connected = true;
  member.clock_ahead_ms = peer->clock_ahead_ms;
  member.role = NodeRole::follower;
  member.in_sync = state.has_in_sync(peer->node, peer->token);
}

}  // namespace

std::vector<ClusterMember> describe_members(const NodeContext& context, const ClusterView& view,
                                            const ClusterState* state, const NodeRecord& own,
                                            const Leader* leader) {
  const std::string& me = context.options.node;
  std::set<std::string> names{me};
  if (state != nullptr) names.insert(state->members.begin(), state->members.end());
  for (const auto& [name, node] : view.nodes) names.insert(name);
  if (leader != nullptr) {
    for (const FollowerLinks::Peer& peer : leader->links().peers()) names.insert(peer.node);
  }
  std::vector<ClusterMember> members;
  for (const std::string& name : names) {
    ClusterMember& member = members.emplace_back();
    member.name = name;
    member.in_sync = state != nullptr && state->in_sync.contains(name);
    if (const NodeRecord* node = name == me ? &own : view.find(name)) {
      member.running = true;
      member.role = node->role;
      member.preferred = node->preferred;
      member.in_sync = state != nullptr && state->has_in_sync(name, node->token);
      // The key of a leader that has died stays until its lease has run out.
      if (member.role == NodeRole::leader && state != nullptr && name != me &&
          node->instance != state->version.instance)
        member.role = NodeRole::waiting;
      member.address = node->address;
      const size_t plus = node->version.find('+');  // "VERSION+COMMIT"
      member.version = node->version.substr(0, plus);
      if (plus != std::string::npos) member.commit = node->version.substr(plus + 1);
      member.format_min = node->format_min;
      member.format_max = node->format_max;
      member.data_epoch = node->data_epoch;
      member.data_time_ms = node->data_time_ms;
      member.disk_alarm = node->disk_alarm;
      member.trouble = node->trouble;
      if (member.disk_alarm && member.trouble.empty())
        member.trouble = "its disk is nearly full or failing";
    }
    if (leader == nullptr || !leader->serves()) continue;
    if (name == me)
      member.connected = true;
    else
      add_leaders_knowledge(*leader, member);
    // A follower does not keep the time in its key up to date.
    if (member.connected && member.in_sync) {
      const uint64_t lag_ms = std::min(static_cast<uint64_t>(member.lag_ms), own.data_time_ms);
      member.data_time_ms = std::max(member.data_time_ms, own.data_time_ms - lag_ms);
    }
  }
  return members;
}

}  // namespace tarry::cluster
