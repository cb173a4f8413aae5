#include "http/metrics/metrics.h"

#include <array>

#include "http/metrics/object_snapshot.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/vhosts.h"

namespace tarry::http {
namespace {

constexpr MetricGroups kEachExchange = metric_group::kExchangeTraffic | metric_group::kPerObject;

constexpr auto kExchangeTrafficMetrics = std::to_array<ObjectMetric<ExchangeInfo>>({
    {kEachExchange, "exchange_messages_published_total", "Messages published to the exchange",
     [](const ExchangeInfo& exchange) { return exchange.published_in; }},
    {kEachExchange, "exchange_messages_unroutable_returned_total",
     "Unroutable messages that were returned to their publisher",
     [](const ExchangeInfo& exchange) { return exchange.unroutable_returned; }},
    {kEachExchange, "exchange_messages_unroutable_dropped_total",
     "Unroutable messages that were not returned, and are lost",
     [](const ExchangeInfo& exchange) { return exchange.unroutable_dropped; }},
    {metric_group::kExchangeInOut, "exchange_messages_published_in_total",
     "Messages published to the exchange",
     [](const ExchangeInfo& exchange) { return exchange.published_in; }},
    {metric_group::kExchangeInOut, "exchange_messages_published_out_total",
     "Copies of messages that the exchange routed to queues",
     [](const ExchangeInfo& exchange) { return exchange.published_out; }},
});

constexpr auto kExchangeListMetrics = std::to_array<ObjectMetric<ExchangeInfo>>({
    {metric_group::kExchangeBindings, "exchange_bindings",
     "Bindings that have the exchange as their source",
     [](const ExchangeInfo& exchange) { return exchange.bindings; }},
    {metric_group::kExchangeNames, "exchange_name", "1 for each exchange that exists",
     [](const ExchangeInfo&) { return uint64_t{1}; }},
});

constexpr auto kVhostMetrics = std::to_array<ObjectMetric<VhostInfo>>({
    {metric_group::kVhostStatus, "vhost_status", "1 if the virtual host is running",
     [](const VhostInfo&) { return uint64_t{1}; }},
});

constexpr const char* kClusterMetricPrefix = "rabbitmq_cluster_";

}  // namespace

void add_exchange_series(Management& broker, const MetricSelection& selection,
                         std::vector<MetricSeries>& out) {
  ObjectSnapshot<ExchangeInfo> traffic(kExchangeTrafficMetrics, selection);
  ObjectSnapshot<ExchangeInfo> list(kExchangeListMetrics, selection);
  if (!traffic.wanted() && !list.wanted()) return;
  for (const Scope& scope : selection.scopes()) {
    for (const ExchangeInfo& exchange : broker.exchanges->list(scope)) {
      const std::string labels =
          metric_labels({{"vhost", exchange.vhost}, {"exchange", exchange.name}});
      if (traffic.wanted()) traffic.add(labels, exchange);
      // RabbitMQ does not list the default exchange either.
      if (list.wanted() && !exchange.name.empty())
        list.add(labels + ',' + metric_labels({{"type", exchange.type}}), exchange);
    }
  }
  traffic.append_series(selection.rabbitmq_prefix(), out);
  list.append_series(kClusterMetricPrefix, out);
}

/// The parameter `vhost` does not apply here, as in RabbitMQ.
void add_vhost_series(Management& broker, const MetricSelection& selection,
                      std::vector<MetricSeries>& out) {
  ObjectSnapshot<VhostInfo> vhosts(kVhostMetrics, selection);
  if (!vhosts.wanted()) return;
  for (const VhostInfo& vhost : broker.vhosts->list_without_totals())
    vhosts.add(metric_labels({{"vhost", vhost.name}}), vhost);
  vhosts.append_series(kClusterMetricPrefix, out);
}

}  // namespace tarry::http
