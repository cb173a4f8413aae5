#pragma once

#include <vector>

#include "http/api/api.h"
#include "http/metrics/metric_selection.h"
#include "http/metrics/metrics_series.h"
#include "http/metrics/metrics_text.h"
#include "tarrymq/broker/management/node.h"

// The Prometheus metrics of the broker as a whole.
namespace tarry::http {

/// Writes the broker's identity and its selected figures. `info` needs its totals unless the
/// selection is detailed.
void put_broker_metrics(MetricsText& out, Context& context, const OverviewInfo& info,
                        const MetricSelection& selection);

/// Appends the login attempts of each address and user name, if they are selected.
void add_login_source_series(Management& broker, const MetricSelection& selection,
                             std::vector<MetricSeries>& out);

}  // namespace tarry::http
