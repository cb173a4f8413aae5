#pragma once

#include "tarrymq/monitor/concerns.h"
#include "tarrymq/runtime/cluster_control.h"

namespace tarry::monitor {

/// Finds what is wrong with the cluster that this node leads.
void find_cluster_trouble(const ClusterStatus& status, const Caller& caller,
                          const TakeConcern& add);

}  // namespace tarry::monitor
