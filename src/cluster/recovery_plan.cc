#include "cluster/recovery_plan.h"

#include <ctime>
#include <tuple>

namespace tarry::cluster {
namespace {

/// If the coordinator has lost the state, nodes that are not running may know later versions.
constexpr uint64_t kUnknownVersionsMax = 1000;

std::string utc_text(uint64_t time_ms) {
  const auto seconds = static_cast<time_t>(time_ms / 1000);
  tm parts{};
  char text[40] = "";
  if (::gmtime_r(&seconds, &parts) != nullptr)
    std::strftime(text, sizeof text, "%Y-%m-%d %H:%M:%S UTC", &parts);
  return text;
}

/// A node that has not joined recovers the cluster that the other nodes belong to.
std::string cluster_to_recover(const ClusterView& view, const MemberRecord& member) {
  if (!member.cluster_id.empty()) return member.cluster_id;
  for (const auto& [name, node] : view.nodes) {
    if (!node.cluster_id.empty()) return node.cluster_id;
  }
  return "";
}

}  // namespace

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
  const auto rank = [&](const ClusterView::Registered& node) {
    // A node that leads has all of its epoch's data, whatever time it has recorded.
    return std::tuple(node.data_epoch, node.role == NodeRole::leader, node.data_time_ms,
                      node.trouble.empty());
  };
  StateVersion newest = same_cluster ? view.state->version : StateVersion{};
  uint32_t format = context.options.format_max;
  for (const auto& [name, node] : view.nodes) {
    if (cluster_id.empty() || node.cluster_id != cluster_id) continue;
    if (sound && view.state->has_in_sync(name, node.token) && node.trouble.empty())
      return "The cluster needs no recovery. Node " + name + " is in sync and can be elected.";
    newest.epoch = std::max(newest.epoch, node.seen.epoch);
    newest.serial = std::max(newest.serial, node.seen.serial);
    format = std::min(format, node.format_max);
    if (node.data_epoch == 0 || (best != nullptr && rank(node) <= rank(*best))) continue;
    best = &node;
    plan.node = name;
  }
  if (best == nullptr) return std::string("No running node has a complete copy of any age.");

  if (same_cluster) plan.state = *view.state;
  if (!sound) plan.state.format = std::max(plan.state.format, format);
  plan.state.cluster_id = cluster_id;
  const uint64_t leap = sound ? 1 : kUnknownVersionsMax;
  plan.state.version = {newest.epoch + leap, newest.serial + leap, context.random_id()};
  plan.state.leader = plan.state.address = "";
  plan.state.in_sync = {{plan.node, best->token}};
  plan.state.members = {plan.node};
  plan.state.recovering = true;
  plan.loss = fmt::format(
      "Its data is from epoch {} and goes up to about {}. Whatever was confirmed later is lost, "
      "and the other nodes replace their data with its copy.",
      best->data_epoch, utc_text(best->data_time_ms));
  return plan;
}

}  // namespace tarry::cluster
