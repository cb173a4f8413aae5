#pragma once

#include <cstdint>
#include <vector>

#include "http/api/api.h"
#include "http/metrics/metric_selection.h"
#include "http/metrics/metrics_series.h"
#include "http/metrics/metrics_text.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/monitor/stream_looks.h"
#include "tarrymq/runtime/cluster_control.h"

namespace tarry::http {

// The Prometheus metrics of the broker as a whole.

/// Writes the broker's identity and its selected figures. `info` needs its totals unless the
/// selection is detailed.
void put_broker_metrics(MetricsText& out, Context& context, const OverviewInfo& info,
                        const MetricSelection& selection);

/// Appends the login attempts of each address and user name, if they are selected.
void add_login_source_series(Management& broker, const MetricSelection& selection,
                             std::vector<MetricSeries>& out);

// The Prometheus metrics that need no broker.

void put_cluster_metrics(MetricsText& out, const ClusterStatus& status);
/// Writes the two metrics whose labels give the version and the names of the node and the cluster.
void put_own_identity(MetricsText& out, std::string_view version, std::string_view node,
                      std::string_view cluster);

// The Prometheus metrics of connections and channels.

/// Returns the number of open channels that have published a message.
uint64_t count_publishers(Management& broker);

/// Writes the totals of all connections and channels. Counters include the closed ones.
void put_client_sums(MetricsText& out, Management& broker, const OverviewInfo& info);

/// Appends the selected metrics with a sample for each open connection or channel.
void add_client_series(Management& broker, const MetricSelection& selection,
                       std::vector<MetricSeries>& out);

// The Prometheus metrics of queues. Their names and help texts are in figure_table.h.

/// Writes the totals of all queues, under our names and RabbitMQ's.
void put_queue_sums(MetricsText& out, const QueueNumbers& sums, WallTime now);

/// Writes those of RabbitMQ's rabbitmq_global_messages_* counters that are totals of all queues.
void put_global_queue_counters(MetricsText& out, const QueueNumbers& sums);

/// Appends the selected metrics with a sample for each queue. It returns the streams whose
/// readers have samples too.
std::vector<StreamReaders> add_queue_series(Management& broker, const MetricSelection& selection,
                                            std::vector<MetricSeries>& out);
void add_reader_series(const std::vector<StreamReaders>& streams, const MetricSelection& selection,
                       std::vector<MetricSeries>& out);

// The Prometheus metrics of exchanges and vhosts.

/// Appends the selected Prometheus metrics with a sample for each exchange or vhost.
void add_exchange_series(Management& broker, const MetricSelection& selection,
                         std::vector<MetricSeries>& out);
void add_vhost_series(Management& broker, const MetricSelection& selection,
                      std::vector<MetricSeries>& out);

// The Prometheus metrics of links.

/// Adds one sample of each metric for all links together.
void put_link_sums(MetricsText& out, Management& broker);
/// Adds the selected series of single shovels, webhooks and federation links.
void add_link_series(Management& broker, const MetricSelection& selection,
                     std::vector<MetricSeries>& out);

}  // namespace tarry::http
