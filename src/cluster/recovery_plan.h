#pragma once

#include <string>

#include "cluster/cluster_view.h"
#include "cluster/context.h"

namespace tarry::cluster {

/// How a cluster that cannot elect a leader goes on.
struct RecoveryPlan {
  ClusterState state;  // in which only `node` is in sync
  std::string node;    // the running node with the newest data
  std::string loss;    // sentences that say what may be lost
};

/// Returns a sentence about a node, which says how far its data goes.
std::string describe_data(uint64_t data_epoch, uint64_t data_time_ms);

/// Reports whether a node that now learns of `recovery` may have confirmed data that it gave up.
bool has_missed_recovery(const MemberRecord& member, const LastRecovery& recovery);

/// The error says in a sentence why a recovery is not needed or not possible.
Result<RecoveryPlan, std::string> plan_recovery(const NodeContext& context, const ClusterView& view,
                                                const MemberRecord& member);

}  // namespace tarry::cluster
