#pragma once

#include <vector>

#include "http/metrics/metric_selection.h"
#include "http/metrics/metrics_series.h"
#include "http/metrics/metrics_text.h"

namespace tarry::http {

/// Adds one sample of each metric for all links together.
void put_link_sums(MetricsText& out, Management& broker);
/// Adds the selected series of single shovels, webhooks and federation links.
void add_link_series(Management& broker, const MetricSelection& selection,
                     std::vector<MetricSeries>& out);

}  // namespace tarry::http
