#include <array>
#include <string>

#include "http/api/common.h"
#include "http/metrics/metrics.h"
#include "http/metrics/object_snapshot.h"
#include "tarrymq/broker/management/schedules.h"
#include "tarrymq/broker/management/users.h"
#include "tarrymq/monitor/node_figures.h"
#include "tarrymq/runtime/limit_hits.h"

namespace tarry::http {
namespace {

/// Writes each value under our name and under RabbitMQ's. /metrics/detailed gets only RabbitMQ's
/// name, and only if the scrape selects the value's `family`.
class TwoNameWriter {
 public:
  TwoNameWriter(MetricsText& out, const MetricSelection& selection, MetricGroups family = 0)
      : out_(out) {
    if (!selection.detailed()) prefixes_.push_back(selection.own_prefix());
    if (selection.wants(metric_group::kWholeBroker | family))
      prefixes_.push_back(selection.rabbitmq_prefix());
  }

  void counter(const char* name, const char* help, uint64_t value,
               MetricsText::Labels labels = {}) const {
    for (const std::string& prefix : prefixes_)
      out_.counter(prefix + name, help, as_double(value), labels);
  }
  void gauge(const char* name, const char* help, uint64_t value) const {
    for (const std::string& prefix : prefixes_) out_.gauge(prefix + name, help, as_double(value));
  }

 private:
  MetricsText& out_;
  std::vector<std::string> prefixes_;
};

/// Dashboards join every other metric with these, so all three routes have them.
void put_identity(MetricsText& out, Context& context, const OverviewInfo& info,
                  const MetricSelection& selection) {
  const std::string cluster = cluster_name(context.monitor, info);
  const char* endpoint = selection.detailed()                        ? "detailed"
                         : selection.wants(metric_group::kPerObject) ? "per-object"
                                                                     : "aggregated";
  out.gauge("rabbitmq_build_info",
            "The product and its version, in the labels that RabbitMQ dashboards read", 1,
            {{"rabbitmq_version", kCompatibleVersion},
             {"product_name", "TarryMQ"},
             {"product_version", info.version}});
  out.gauge("rabbitmq_identity_info", "The names of the node, the cluster and the route, as labels",
            1,
            {{"rabbitmq_node", context.node},
             {"rabbitmq_cluster", cluster},
             {"rabbitmq_cluster_permanent_id", default_cluster_name(context.monitor, info)},
             {"rabbitmq_endpoint", endpoint}});
  if (!selection.detailed()) put_own_identity(out, info.version, context.node, cluster);
}

void put_churn(const TwoNameWriter& out, const OverviewInfo& info) {
  out.counter("connections_opened_total", "Connections opened", info.connections_opened);
  out.counter("connections_closed_total", "Connections closed", info.connections_closed);
  out.counter("channels_opened_total", "Channels opened", info.channels_opened);
  out.counter("channels_closed_total", "Channels closed", info.channels_closed);
  out.counter("queues_declared_total", "Declarations of new or existing queues",
              info.queues_declared);
  out.counter("queues_created_total", "Queues created", info.queues_created);
  out.counter("queues_deleted_total", "Queues deleted", info.queues_deleted);
}

void put_object_counts(const TwoNameWriter& out, const OverviewInfo& info) {
  out.gauge("connections", "Open connections", info.connections);
  out.gauge("channels", "Open channels", info.channels);
  out.gauge("consumers", "Consumers on all queues", info.consumers);
  out.gauge("queues", "Queues in all virtual hosts", info.queues);
  out.counter("connection_incoming_bytes_total", "Bytes received from clients", info.bytes_in);
  out.counter("connection_outgoing_bytes_total", "Bytes sent to clients", info.bytes_out);
}

void put_resources(MetricsText& out, const OverviewInfo& info, const NodeFigures& node,
                   const MetricSelection& selection) {
  const TwoNameWriter use(out, selection, metric_group::kNodeUse);
  use.gauge("process_resident_memory_bytes", "Resident memory of the broker process in bytes",
            node.memory_bytes);
  use.gauge("disk_space_available_bytes", "Free disk space in bytes", node.disk_free);
  use.gauge("process_open_fds", "Open file descriptors", node.descriptors);
  use.gauge("process_open_tcp_sockets", "Open AMQP connections", node.connections);

  const TwoNameWriter limits(out, selection, metric_group::kNodeLimits);
  limits.gauge("resident_memory_limit_bytes",
               "Memory use in bytes above which publishers are blocked", node.memory_limit);
  limits.gauge("disk_space_available_limit_bytes",
               "Free disk space in bytes below which publishers are blocked",
               info.facts.disk_free_min_bytes);
  limits.gauge("process_max_fds", "Maximum number of open file descriptors", node.descriptors_max);
  limits.gauge("process_max_tcp_sockets", "Maximum number of AMQP connections",
               info.facts.connections_max);
  // RabbitMQ's dashboard builds its table of nodes on this name.
  if (selection.wants(metric_group::kWholeBroker | metric_group::kNodeLimits)) {
    out.gauge(selection.rabbitmq_prefix() + "erlang_uptime_seconds",
              "Seconds since the broker started", as_double(info.uptime_ms) / 1000);
  }

  const TwoNameWriter disk(out, selection, metric_group::kNodeDisk);
  disk.counter("io_read_bytes_total", "Bytes that the broker process read from disks",
               node.disk_read_bytes);
  disk.counter("io_write_bytes_total", "Bytes that the broker process wrote to disks",
               node.disk_written_bytes);
}

/// Reports whether the limit of open files keeps new clients from connecting.
bool lacks_descriptors(const OverviewInfo& info, const NodeFigures& node) {
  const bool share_used_up =
      info.facts.descriptors_limit_connections && info.connections >= info.facts.connections_max;
  return share_used_up || (node.descriptors_max > 0 && node.descriptors >= node.descriptors_max);
}

void put_alarms(const TwoNameWriter& out, const OverviewInfo& info, const NodeFigures& node) {
  out.gauge("alarms_memory_used_watermark", "1 if the memory alarm blocks publishers, otherwise 0",
            info.memory_alarm ? 1 : 0);
  out.gauge("alarms_free_disk_space_watermark",
            "1 if the disk alarm blocks publishers, otherwise 0", info.disk_alarm ? 1 : 0);
  out.gauge("alarms_file_descriptor_limit",
            "1 if the limit of open files keeps new clients from connecting, otherwise 0",
            lacks_descriptors(info, node) ? 1 : 0);
}

void put_logins(const TwoNameWriter& out, Management& broker) {
  for (const LoginAttempts& attempts : broker.users->login_attempts(false)) {
    const MetricsText::Labels labels{{"protocol", attempts.protocol}};
    out.counter("auth_attempts_total", "Login attempts", attempts.succeeded + attempts.failed,
                labels);
    out.counter("auth_attempts_succeeded_total", "Login attempts that succeeded",
                attempts.succeeded, labels);
    out.counter("auth_attempts_failed_total", "Login attempts that failed", attempts.failed,
                labels);
  }
}

/// Writes the metrics that RabbitMQ has no name for.
void put_own_metrics(MetricsText& out, const OverviewInfo& info, const NodeFigures& node) {
  out.gauge("tarrymq_uptime_seconds", "Seconds since the broker started",
            as_double(info.uptime_ms) / 1000);
  out.gauge("tarrymq_alarms_read", "1 if stored messages cannot be read, otherwise 0",
            info.read_alarm.empty() ? 0 : 1);
  out.counter("tarrymq_cpu_seconds_total",
              "User and system CPU time of the broker process in seconds",
              as_double(node.cpu_user_ms + node.cpu_system_ms) / 1000);
  out.counter("tarrymq_connection_moves_total", "Times that a connection moved to another worker",
              as_double(info.connection_moves));
  for (const LimitHits& limit : limit_hits()) {
    out.counter("tarrymq_limit_hits_total", "Times that a limit was reached", as_double(limit.hits),
                {{"limit", limit.name}});
  }
  for (const ListenerInfo& listener : info.listeners) {
    if (!listener.certificate_until_s) continue;
    out.gauge("tarrymq_tls_certificate_expiry_timestamp_seconds",
              "When the first of the listener's certificates expires, in seconds since 1970",
              static_cast<double>(*listener.certificate_until_s),
              {{"protocol", listener.protocol}});
  }
}

/// Writes the metrics of the message flow that RabbitMQ's overview dashboard reads.
void put_global(MetricsText& out, Management& broker, const OverviewInfo& info) {
  const MetricsText::Labels labels{{"protocol", "amqp091"}};
  const auto put = [&](const char* name, const char* help, uint64_t value) {
    out.counter("rabbitmq_global_messages_" + std::string(name) + "_total", help, as_double(value),
                labels);
  };
  put("received", "Messages received from publishers", info.received);
  put("received_confirm", "Messages received from publishers that use confirms",
      info.received_with_confirm);
  put("confirmed", "Messages confirmed to publishers", info.received_confirmed);
  put("unroutable_dropped", "Unroutable messages that were not returned, and are lost",
      info.unroutable_dropped);
  put("unroutable_returned", "Unroutable messages that were returned to their publisher",
      info.unroutable_returned);
  put_global_queue_counters(out, info.totals);
  out.gauge("rabbitmq_global_consumers", "Consumers on all queues", as_double(info.consumers),
            labels);
  out.gauge("rabbitmq_global_publishers", "Open channels that have published a message",
            as_double(count_publishers(broker)), labels);

  std::vector<double> bounds;
  bounds.reserve(kMessageSizeBoundsBytes.size());
  for (const uint64_t bytes : kMessageSizeBoundsBytes) bounds.push_back(as_double(bytes));
  const MessageSizes& sizes = info.received_sizes;
  out.histogram("rabbitmq_message_size_bytes", "Body sizes of the messages from publishers", bounds,
                {sizes.counts.begin(), sizes.counts.end()}, as_double(sizes.sum_bytes), labels);
}

constexpr auto kLoginSourceMetrics = std::to_array<ObjectMetric<LoginAttempts>>({
    {metric_group::kLoginSources, "auth_attempts_detailed_total", "Login attempts of the source",
     [](const LoginAttempts& attempts) { return attempts.succeeded + attempts.failed; }},
    {metric_group::kLoginSources, "auth_attempts_detailed_succeeded_total",
     "Login attempts of the source that succeeded",
     [](const LoginAttempts& attempts) { return attempts.succeeded; }},
    {metric_group::kLoginSources, "auth_attempts_detailed_failed_total",
     "Login attempts of the source that failed",
     [](const LoginAttempts& attempts) { return attempts.failed; }},
});

}  // namespace

void put_broker_metrics(MetricsText& out, Context& context, const OverviewInfo& info,
                        const MetricSelection& selection) {
  put_identity(out, context, info, selection);
  put_churn(TwoNameWriter(out, selection, metric_group::kChurn), info);
  put_logins(TwoNameWriter(out, selection, metric_group::kLogins), context.broker);
  // The kernel's figures take time in proportion to the open files.
  if (!selection.wants(metric_group::kWholeBroker | metric_group::kNodeUse |
                       metric_group::kNodeLimits | metric_group::kNodeDisk))
    return;
  const NodeFigures node = node_figures(context.monitor);
  put_resources(out, info, node, selection);
  if (selection.detailed()) return;
  put_object_counts(TwoNameWriter(out, selection), info);
  put_alarms(TwoNameWriter(out, selection), info, node);
  put_own_metrics(out, info, node);
  put_global(out, context.broker, info);
  const auto turns = context.broker.schedules->turn_counts();
  for (size_t i = 0; i < turns.size(); ++i) {
    out.counter("tarrymq_schedule_turns_total", "Turns of schedules", as_double(turns.at(i)),
                {{"result", kTurnResults[i]}});
  }
  if (context.cluster != nullptr) put_cluster_metrics(out, context.cluster->status());
}

void add_login_source_series(Management& broker, const MetricSelection& selection,
                             std::vector<MetricSeries>& out) {
  ObjectSnapshot<LoginAttempts> sources(kLoginSourceMetrics, selection);
  if (!sources.wanted()) return;
  for (const LoginAttempts& attempts : broker.users->login_attempts(true)) {
    sources.add(metric_labels({{"remote_address", attempts.address},
                               {"username", attempts.user},
                               {"protocol", attempts.protocol}}),
                attempts);
  }
  sources.append_series(selection.rabbitmq_prefix(), out);
}

}  // namespace tarry::http
