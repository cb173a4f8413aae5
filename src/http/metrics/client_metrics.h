#pragma once

#include <cstdint>
#include <vector>

#include "http/metrics/metric_selection.h"
#include "http/metrics/metrics_series.h"
#include "http/metrics/metrics_text.h"
#include "tarrymq/broker/management/node.h"

// The Prometheus metrics of connections and channels.
namespace tarry::http {

/// Returns the number of open channels that have published a message.
uint64_t count_publishers(Management& broker);

/// Writes the totals of all connections and channels. Counters include the closed ones.
void put_client_sums(MetricsText& out, Management& broker, const OverviewInfo& info);

/// Appends the selected metrics with a sample for each open connection or channel.
void add_client_series(Management& broker, const MetricSelection& selection,
                       std::vector<MetricSeries>& out);

}  // namespace tarry::http
