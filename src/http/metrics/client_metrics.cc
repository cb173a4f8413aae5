#include "http/metrics/metrics.h"

#include <algorithm>
#include <array>
#include <iterator>
#include <string>

#include "http/metrics/object_snapshot.h"
#include "tarrymq/broker/management/connections.h"

namespace tarry::http {
namespace {

template <auto Member, class Figures>
uint64_t read_atomic(const Figures& figures) {
  return (figures.*Member).load(std::memory_order_relaxed);
}

constexpr MetricGroups kEachConnection =
    metric_group::kConnectionPackets | metric_group::kPerObject;

// /metrics/per-object has the byte counters as totals, so it cannot have them for each connection.
constexpr auto kConnectionMetrics = std::to_array<ObjectMetric<ConnectionFigures>>({
    {metric_group::kConnectionBytes, "connection_incoming_bytes_total",
     "Bytes received on the connection", read_atomic<&ConnectionFigures::bytes_in>},
    {metric_group::kConnectionBytes, "connection_outgoing_bytes_total",
     "Bytes sent on the connection", read_atomic<&ConnectionFigures::bytes_out>},
    {metric_group::kConnectionBytes | metric_group::kPerObject, "connection_channels",
     "Open channels on the connection", read_atomic<&ConnectionFigures::channel_count>},
    {kEachConnection, "connection_incoming_packets_total", "Reads from the connection's socket",
     read_atomic<&ConnectionFigures::receives>},
    {kEachConnection, "connection_outgoing_packets_total", "Writes to the connection's socket",
     read_atomic<&ConnectionFigures::sends>},
    {kEachConnection, "connection_pending_packets", "Bytes that wait to be sent on the connection",
     read_atomic<&ConnectionFigures::unsent_bytes>},
});

constexpr MetricGroups kChannelGauges = metric_group::kChannelState | metric_group::kPerObject;
constexpr MetricGroups kChannelInput = metric_group::kChannelPublishes | metric_group::kPerObject;
constexpr MetricGroups kChannelOutput = metric_group::kChannelDeliveries | metric_group::kPerObject;

constexpr auto kChannelMetrics = std::to_array<ObjectMetric<ChannelFigures>>({
    {kChannelGauges, "channel_consumers", "Consumers on the channel",
     read_atomic<&ChannelFigures::consumers>},
    {kChannelGauges, "channel_messages_unacked", "Deliveries that are not yet acknowledged",
     read_atomic<&ChannelFigures::unacked>},
    {kChannelGauges, "channel_messages_unconfirmed", "Publishes that are not yet confirmed",
     read_atomic<&ChannelFigures::unconfirmed>},
    {kChannelGauges, "channel_messages_uncommitted", "Publishes that wait for tx.commit",
     read_atomic<&ChannelFigures::uncommitted>},
    {kChannelGauges, "channel_acks_uncommitted",
     "Acknowledgements and rejections that wait for tx.commit",
     read_atomic<&ChannelFigures::uncommitted_acks>},
    {kChannelGauges, "consumer_prefetch", "The prefetch limit of new consumers, or 0 for none",
     read_atomic<&ChannelFigures::prefetch>},
    {kChannelGauges, "channel_prefetch", "The prefetch limit of the whole channel, or 0 for none",
     read_atomic<&ChannelFigures::global_prefetch>},

    {kChannelInput, "channel_messages_published_total", "Messages published on the channel",
     read_atomic<&ChannelFigures::published>},
    {kChannelInput, "channel_messages_confirmed_total", "Messages confirmed on the channel",
     read_atomic<&ChannelFigures::confirmed>},
    {kChannelInput, "channel_messages_unroutable_returned_total",
     "Unroutable messages that were returned to their publisher",
     read_atomic<&ChannelFigures::returned>},
    {kChannelInput, "channel_messages_unroutable_dropped_total",
     "Unroutable messages that were not returned, and are lost",
     read_atomic<&ChannelFigures::unroutable>},

    {kChannelOutput, "channel_messages_delivered_ack_total",
     "Messages delivered to consumers with manual acknowledgement",
     read_atomic<&ChannelFigures::delivered>},
    {kChannelOutput, "channel_messages_delivered_total",
     "Messages delivered to consumers with automatic acknowledgement",
     read_atomic<&ChannelFigures::delivered_no_ack>},
    {kChannelOutput, "channel_get_ack_total",
     "Messages fetched by basic.get with manual acknowledgement",
     read_atomic<&ChannelFigures::got>},
    {kChannelOutput, "channel_get_total",
     "Messages fetched by basic.get with automatic acknowledgement",
     read_atomic<&ChannelFigures::got_no_ack>},
    {kChannelOutput, "channel_get_empty_total", "Calls of basic.get that found no message",
     read_atomic<&ChannelFigures::got_empty>},
    {kChannelOutput, "channel_messages_redelivered_total",
     "Deliveries that had the redelivered flag set", read_atomic<&ChannelFigures::redelivered>},
    {kChannelOutput, "channel_messages_acked_total", "Messages acknowledged by consumers",
     read_atomic<&ChannelFigures::acked>},
});

/// Adds up the gauges of the objects that exist. It skips the counters, because their totals must
/// not fall when an object goes away.
template <class Object>
void put_gauge_sums(MetricsText& out, std::span<const ObjectMetric<Object>> metrics,
                    const std::vector<std::shared_ptr<const Object>>& objects) {
  for (const ObjectMetric<Object>& metric : metrics) {
    if (metric.is_counter()) continue;
    uint64_t sum = 0;
    for (const auto& object : objects) sum += metric.read(*object);
    out.gauge(std::string("rabbitmq_") + metric.name, metric.help, as_double(sum));
  }
}

/// RabbitMQ counts the same publishes once by channel and once by exchange.
void put_publish_sums(MetricsText& out, const OverviewInfo& info) {
  for (const std::string stem : {"rabbitmq_channel_messages_", "rabbitmq_exchange_messages_"}) {
    out.counter(stem + "published_total", "Messages received from publishers",
                as_double(info.received));
    out.counter(stem + "confirmed_total", "Messages confirmed to publishers",
                as_double(info.received_confirmed));
    out.counter(stem + "unroutable_returned_total",
                "Unroutable messages that were returned to their publisher",
                as_double(info.unroutable_returned));
    out.counter(stem + "unroutable_dropped_total",
                "Unroutable messages that were not returned, and are lost",
                as_double(info.unroutable_dropped));
  }
}

}  // namespace

uint64_t count_publishers(Management& broker) {
  uint64_t publishers = 0;
  for (const auto& connection : broker.connections->list({})) {
    for (const auto& channel : connection->channels()) {
      if (channel->published.load(std::memory_order_relaxed) > 0 ||
          channel->uncommitted.load(std::memory_order_relaxed) > 0)
        ++publishers;
    }
  }
  return publishers;
}

void put_client_sums(MetricsText& out, Management& broker, const OverviewInfo& info) {
  const auto connections = broker.connections->list({});
  std::vector<std::shared_ptr<const ChannelFigures>> channels;
  for (const auto& connection : connections)
    std::ranges::move(connection->channels(), std::back_inserter(channels));
  put_gauge_sums<ConnectionFigures>(out, kConnectionMetrics, connections);
  put_gauge_sums<ChannelFigures>(out, kChannelMetrics, channels);
  out.counter("rabbitmq_connection_incoming_packets_total", "Reads from clients' sockets",
              as_double(info.receives));
  out.counter("rabbitmq_connection_outgoing_packets_total", "Writes to clients' sockets",
              as_double(info.sends));
  put_publish_sums(out, info);
}

void add_client_series(Management& broker, const MetricSelection& selection,
                       std::vector<MetricSeries>& out) {
  ObjectSnapshot<ConnectionFigures> connections(kConnectionMetrics, selection);
  ObjectSnapshot<ChannelFigures> channels(kChannelMetrics, selection);
  if (!connections.wanted() && !channels.wanted()) return;
  std::vector<std::shared_ptr<const ConnectionFigures>> selected;
  for (const Scope& scope : selection.scopes())
    std::ranges::move(broker.connections->list(scope), std::back_inserter(selected));
  for (const auto& connection : selected) {
    const ConnectionInfo& info = connection->info;
    if (connections.wanted()) {
      // RabbitMQ tells connections apart by a label that it calls "channel".
      connections.add(metric_labels({{"connection", info.name},
                                     {"vhost", info.vhost},
                                     {"user", info.user},
                                     {"channel", info.name}}),
                      *connection);
    }
    if (!channels.wanted()) continue;
    for (const auto& channel : connection->channels()) {
      const std::string name = info.name + " (" + std::to_string(channel->number) + ")";
      channels.add(metric_labels({{"channel", name}, {"vhost", info.vhost}, {"user", info.user}}),
                   *channel);
    }
  }
  connections.append_series(selection.rabbitmq_prefix(), out);
  channels.append_series(selection.rabbitmq_prefix(), out);
}

}  // namespace tarry::http
