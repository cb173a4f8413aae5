#include "cluster/recovery_plan.h"

#include <tuple>

#include "tarrymq/runtime/duration.h"

namespace tarry::cluster {
namespace {

/// If the coordinator has lost the state, nodes that are not running may know later versions.
constexpr uint64_t kUnknownVersionsMax = 1000;

/// A node that has not joined recovers the cluster that the other nodes belong to.
std::string cluster_to_recover(const ClusterView& view, const MemberRecord& member) {
  if (!member.cluster_id.empty()) return member.cluster_id;
  for (const auto& [name, node] : view.nodes) {
    if (!node.cluster_id.empty()) return node.cluster_id;
  }
  return "";
}

/// Returns the nodes in sync of the newest state that the coordinator or a running node knows.
/// After a backup of the coordinator was restored, elections may have raised the epoch of a state
/// that is out of date. The serial therefore counts first.
InSyncTokens newest_known_set(const ClusterView& view, const std::string& cluster_id) {
  InSyncTokens set;
  std::pair<uint64_t, uint64_t> newest;
  const auto consider = [&](const StateVersion& version, const InSyncTokens& in_sync) {
    const std::pair age(version.serial, version.epoch);
    if (age < newest || (age == newest && in_sync.empty())) return;
    newest = age;
    set = in_sync;
  };
  if (view.state && view.state->cluster_id == cluster_id)
    consider(view.state->version, view.state->in_sync);
  for (const auto& [name, node] : view.nodes) {
    if (node.cluster_id == cluster_id) consider(node.seen, node.seen_in_sync);
  }
  return set;
}

/// A running node that was last in sync without the chosen one has missed an earlier recovery, of
/// which the coordinator may know nothing any more.
std::set<std::string> weighed_nodes(const ClusterView& view, const std::string& cluster_id,
                                    const std::string& chosen) {
  std::set<std::string> ids;
  for (const auto& [name, node] : view.nodes) {
    const auto own = node.seen_in_sync.find(name);
    const bool went_on_without_it = own != node.seen_in_sync.end() && own->second == node.token &&
                                    !node.seen_in_sync.contains(chosen);
    if (node.cluster_id == cluster_id && !went_on_without_it)
      ids.insert(member_id(name, node.token));
  }
  return ids;
}

std::string describe_loss(const NodeRecord& node) {
  const std::string loss = node.role == NodeRole::leader
                               ? "It still leads, so nothing that it has confirmed is lost."
                               : describe_data(node.data_epoch, node.data_time_ms) +
                                     " Whatever was confirmed later is lost.";
  const std::string warning =
      node.trouble.empty() || node.role == NodeRole::leader
          ? ""
          : " It reports that " + node.trouble + ", so older messages may be lost too.";
  return loss + warning +
         " The other nodes replace their data with its copy, and then are members again. A node "
         "that is not running now first sets its data aside, because it may have later messages.";
}

}  // namespace

std::string describe_data(uint64_t data_epoch, uint64_t data_time_ms) {
  if (data_epoch == 0) return "It has not recorded how far its data goes.";
  return fmt::format(
      "Its data is from epoch {} and goes up to about {}, or 10 seconds further after a crash.",
      data_epoch, instant_text(static_cast<int64_t>(data_time_ms)));
}

bool has_missed_recovery(const MemberRecord& member, const LastRecovery& recovery) {
  // The member file cannot prove that the node has nothing later, because a follower goes on
  // acknowledging while it cannot read the state.
  return member.data_epoch != 0 && member.seen.epoch < recovery.epoch &&
         !recovery.weighed.contains(member_id(member.node, member.token));
}

Result<RecoveryPlan, std::string> plan_recovery(const NodeContext& context, const ClusterView& view,
                                                const MemberRecord& member) {
  const std::string cluster_id = cluster_to_recover(view, member);
  const bool same_cluster = view.state && view.state->cluster_id == cluster_id;
  const bool sound = same_cluster && view.fault_for(member).empty();
  if (view.leader && view.state && !same_cluster) {
    return "Node " + view.leader->node +
           " leads another cluster of the same name. Stop the nodes of that cluster first.";
  }
  if (view.leader && sound) {
    return "Node " + view.leader->node +
           " holds the lead. Send the command to that node, or wait until its lease has ended.";
  }

  RecoveryPlan plan;
  const ClusterView::Registered* best = nullptr;
  const InSyncTokens last_set = newest_known_set(view, cluster_id);
  const auto was_in_sync = [&](const std::string& name, const NodeRecord& node) {
    const auto found = last_set.find(name);
    return found != last_set.end() && found->second == node.token;
  };
  const auto rank = [&](const std::string& name, const NodeRecord& node) {
    // The recorded time is only roughly right. A node that was in sync has all that was confirmed,
    // and a node that leads has all of its epoch's data, whatever their times say.
    return std::tuple(was_in_sync(name, node), node.data_epoch, node.role == NodeRole::leader,
                      node.stamp, node.data_time_ms, node.trouble.empty());
  };
  StateVersion newest = same_cluster ? view.state->version : StateVersion{};
  uint32_t format = same_cluster ? view.state->format : 0;
  for (const auto& [name, node] : view.nodes) {
    if (cluster_id.empty() || node.cluster_id != cluster_id) continue;
    if (sound && view.state->has_in_sync(name, node.token) && node.trouble.empty() &&
        !node.lacks_witness)
      return "The cluster needs no recovery. Node " + name + " is in sync and can be elected.";
    newest.epoch = std::max(newest.epoch, node.seen.epoch);
    newest.serial = std::max(newest.serial, node.seen.serial);
    format = std::max(format, node.seen_format);
    if (node.data_epoch == 0 && !was_in_sync(name, node)) continue;
    if (best != nullptr && rank(name, node) <= rank(plan.node, *best)) continue;
    best = &node;
    plan.node = name;
  }
  if (best == nullptr) {
    return std::string(
        "No running node has usable data. Start a node that still has its data, or "
        "found a new cluster with a backup.");
  }

  if (same_cluster) plan.state = *view.state;
  plan.state.format = format != 0 ? format : best->format_min;
  plan.state.past_epochs.clear();
  plan.state.cluster_id = cluster_id;
  const uint64_t leap = sound ? 1 : kUnknownVersionsMax;
  plan.state.version = {newest.epoch + leap, newest.serial + leap, context.random_id()};
  plan.state.leader = plan.state.address = "";
  plan.state.in_sync = {{plan.node, best->token}};
  plan.state.members = {plan.node};
  plan.state.recovering = true;
  plan.state.recovery = {plan.state.version.epoch, weighed_nodes(view, cluster_id, plan.node)};
  plan.loss = describe_loss(*best);
  return plan;
}

}  // namespace tarry::cluster
