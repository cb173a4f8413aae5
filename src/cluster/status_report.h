#pragma once

#include <optional>
#include <vector>

#include "cluster/leader.h"

namespace tarry::cluster {

/// Lists the members and the running nodes by name. `state` and `leader` may be null.
std::vector<ClusterMember> describe_members(const NodeContext& context, const ClusterView& view,
                                            const ClusterState* state, const NodeRecord& own,
                                            const Leader* leader);

}  // namespace tarry::cluster
