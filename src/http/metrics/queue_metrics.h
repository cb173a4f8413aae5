#pragma once

#include <vector>

#include "http/api/stream_looks.h"
#include "http/metrics/metric_selection.h"
#include "http/metrics/metrics_series.h"
#include "http/metrics/metrics_text.h"
#include "tarrymq/broker/management.h"

// The Prometheus metrics of queues. Their names and help texts are in figure_table.h.
namespace tarry::http {

/// Writes the totals of all queues, under our names and RabbitMQ's.
void put_queue_sums(MetricsText& out, const QueueNumbers& sums);

/// Writes those of RabbitMQ's rabbitmq_global_messages_* counters that are totals of all queues.
void put_global_queue_counters(MetricsText& out, const QueueNumbers& sums);

/// Appends the selected metrics with a sample for each queue. It returns the streams whose
/// readers have samples too.
std::vector<StreamReaders> add_queue_series(Management& broker, const MetricSelection& selection,
                                            std::vector<MetricSeries>& out);
void add_reader_series(const std::vector<StreamReaders>& streams, const MetricSelection& selection,
                       std::vector<MetricSeries>& out);

}  // namespace tarry::http
