#pragma once

#include <cstdint>
#include <set>
#include <string>
#include <vector>

#include "http/metrics_series.h"
#include "http/metrics_text.h"
#include "tarrymq/broker/management.h"

// The Prometheus metrics of queues. Their names and help texts are in figure_table.h.
namespace tarry::http {

inline double as_double(uint64_t value) { return static_cast<double>(value); }

/// Writes the totals of all queues, under our names and RabbitMQ's.
void put_queue_sums(MetricsText& out, const QueueNumbers& sums);

/// Writes those of RabbitMQ's rabbitmq_global_messages_* counters that are totals of all queues.
void put_global_queue_counters(MetricsText& out, const QueueNumbers& sums);

/// Returns the metrics with a sample for each queue in `vhosts`, or in all vhosts if that is empty.
/// `infix` is "" or "detailed_", and it follows "tarrymq_" and "rabbitmq_" in the names.
std::vector<MetricSeries> queue_series(Management& broker, const std::set<std::string>& vhosts,
                                       const std::string& infix);

}  // namespace tarry::http
