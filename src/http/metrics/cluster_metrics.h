#pragma once

#include "http/metrics/metrics_text.h"
#include "tarrymq/runtime/cluster_control.h"

namespace tarry::http {

void put_cluster_metrics(MetricsText& out, const ClusterStatus& status);
/// Writes the two metrics whose labels give the version and the names of the node and the cluster.
void put_own_identity(MetricsText& out, std::string_view version, std::string_view node,
                      std::string_view cluster);

}  // namespace tarry::http
