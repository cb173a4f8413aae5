#pragma once

#include <vector>

#include "http/metrics/metric_selection.h"
#include "http/metrics/metrics_series.h"
#include "tarrymq/broker/management.h"

namespace tarry::http {

/// Appends the selected Prometheus metrics with a sample for each exchange or vhost.
void add_topology_series(Management& broker, const MetricSelection& selection,
                         std::vector<MetricSeries>& out);

}  // namespace tarry::http
