// The Prometheus endpoints (retry-rules section 8). Metrics have our own names, and also RabbitMQ's
// where dashboards rely on those.
#include <algorithm>
#include <set>

#include "http/controllers/common.h"
#include "http/controllers/queue_metrics.h"
#include "http/node_figures.h"
#include "tarrymq/runtime/limit_hits.h"

namespace tarry::http {
namespace {

/// Counts how often each limit of docs/limits.md was reached.
void put_limits(MetricsText& out) {
  for (const LimitHits& limit : limit_hits()) {
    out.counter("tarrymq_limit_hits_total", "Times that a limit was reached", as_double(limit.hits),
                {{"limit", limit.name}});
  }
}

void put_log_ins(MetricsText& out, Context& context) {
  for (const LoginAttempts& attempts : context.broker.login_attempts(false)) {
    const MetricsText::Labels labels{{"protocol", attempts.protocol}};
    for (const std::string prefix : {"tarrymq_", "rabbitmq_"}) {
      out.counter(prefix + "auth_attempts_total", "Login attempts",
                  as_double(attempts.succeeded + attempts.failed), labels);
      out.counter(prefix + "auth_attempts_succeeded_total", "Login attempts that succeeded",
                  as_double(attempts.succeeded), labels);
      out.counter(prefix + "auth_attempts_failed_total", "Login attempts that failed",
                  as_double(attempts.failed), labels);
    }
  }
}

/// Writes the counters that RabbitMQ's overview dashboard reads.
void put_global(MetricsText& out, const OverviewInfo& info) {
  const MetricsText::Labels labels{{"protocol", "amqp091"}};
  const auto put = [&](const char* name, const char* help, uint64_t value) {
    out.counter("rabbitmq_global_messages_" + std::string(name) + "_total", help, as_double(value),
                labels);
  };
  put("received", "Messages received from publishers", info.received);
  put("received_confirm", "Messages received from publishers that use confirms",
      info.received_confirmed);
  put("confirmed", "Messages confirmed to publishers", info.received_confirmed);
  put("unroutable_dropped", "Unroutable messages that were dropped", info.unroutable_dropped);
  put("unroutable_returned", "Unroutable messages that were returned to their publisher",
      info.unroutable_returned);
  put_global_queue_counters(out, info.totals);
  out.gauge("rabbitmq_global_consumers", "Consumers on all queues", as_double(info.consumers),
            labels);
}

/// Writes one value under our name and under RabbitMQ's.
void put_both(MetricsText& out, const std::string& name, const char* help, uint64_t value,
              bool is_counter) {
  for (const std::string prefix : {"tarrymq_", "rabbitmq_"}) {
    if (is_counter)
      out.counter(prefix + name, help, as_double(value));
    else
      out.gauge(prefix + name, help, as_double(value));
  }
}

void put_node(MetricsText& out, Context& context, const OverviewInfo& info) {
  const NodeFigures f = node_figures(context);
  out.gauge("tarrymq_build_info", "The version of TarryMQ, as a label", 1,
            {{"version", info.version}});
  out.gauge("rabbitmq_build_info",
            "The product and its version, in the labels that RabbitMQ dashboards read", 1,
            {{"rabbitmq_version", kCompatibleVersion},
             {"product_name", "TarryMQ"},
             {"product_version", info.version}});
  out.gauge("tarrymq_identity_info", "The names of the node and the cluster, as labels", 1,
            {{"node", info.node}, {"cluster", info.cluster_name}});
  out.gauge("rabbitmq_identity_info", "The names of the node and the cluster, as labels", 1,
            {{"rabbitmq_node", info.node},
             {"rabbitmq_cluster", info.cluster_name},
             {"rabbitmq_cluster_permanent_id", info.cluster_name}});
  out.gauge("tarrymq_uptime_seconds", "Seconds since the broker started",
            as_double(info.uptime_ms) / 1000);
  put_both(out, "connections", "Open connections", info.connections, false);
  put_both(out, "channels", "Open channels", info.channels, false);
  put_both(out, "consumers", "Consumers on all queues", info.consumers, false);
  put_both(out, "queues", "Queues in all virtual hosts", info.queues, false);
  put_both(out, "connections_opened_total", "Connections opened", info.connections_opened, true);
  put_both(out, "connections_closed_total", "Connections closed", info.connections_closed, true);
  put_both(out, "channels_opened_total", "Channels opened", info.channels_opened, true);
  put_both(out, "channels_closed_total", "Channels closed", info.channels_closed, true);
  put_both(out, "queues_declared_total", "Queues declared", info.queues_declared, true);
  put_both(out, "queues_created_total", "Queues created", info.queues_declared, true);
  put_both(out, "queues_deleted_total", "Queues deleted", info.queues_deleted, true);
  put_both(out, "connection_incoming_bytes_total", "Bytes received from clients", info.bytes_in,
           true);
  put_both(out, "connection_outgoing_bytes_total", "Bytes sent to clients", info.bytes_out, true);
  put_both(out, "process_resident_memory_bytes", "Resident memory of the broker process in bytes",
           f.memory_bytes, false);
  put_both(out, "resident_memory_limit_bytes",
           "Memory use in bytes above which publishers are blocked", f.memory_limit, false);
  put_both(out, "disk_space_available_bytes", "Free disk space in bytes", f.disk_free, false);
  put_both(out, "disk_space_available_limit_bytes",
           "Free disk space in bytes below which publishers are blocked",
           info.facts.disk_free_min_bytes, false);
  put_both(out, "process_open_fds", "Open file descriptors", f.descriptors, false);
  put_both(out, "process_max_fds", "Maximum number of open file descriptors", f.descriptors_max,
           false);
  put_both(out, "process_open_tcp_sockets", "Open client sockets", f.connections, false);
  put_both(out, "process_max_tcp_sockets", "Maximum number of client sockets", f.descriptors_max,
           false);
  put_both(out, "alarms_memory_used_watermark",
           "1 if the memory alarm blocks publishers, otherwise 0", info.memory_alarm ? 1 : 0,
           false);
  put_both(out, "alarms_free_disk_space_watermark",
           "1 if the disk alarm blocks publishers, otherwise 0", info.disk_alarm ? 1 : 0, false);
  out.gauge("tarrymq_alarms_read", "1 if stored messages cannot be read, otherwise 0",
            info.read_alarm.empty() ? 0 : 1);
  out.counter("tarrymq_cpu_seconds_total",
              "User and system CPU time of the broker process in seconds",
              as_double(f.cpu_user_ms + f.cpu_system_ms) / 1000);
}

void put_whole(MetricsText& out, Context& context, const OverviewInfo& info) {
  put_node(out, context, info);
  put_global(out, info);
  put_limits(out);
  put_log_ins(out, context);
}

Response aggregated(Context& context) {
  MetricsText out;
  const OverviewInfo info = context.broker.overview({});
  put_whole(out, context, info);
  put_queue_sums(out, info.totals);
  return metrics_response(out.text());
}

/// Returns the metrics of the whole broker, which come before those of single objects.
std::string metrics_head(Context& context, const OverviewInfo& info) {
  MetricsText out;
  put_whole(out, context, info);
  return out.text();
}

// -- Single objects: /metrics/per-object, and RabbitMQ's /metrics/detailed

using prometheus::MetricType;
using Names = std::set<std::string>;

/// An empty set selects all vhosts.
bool chosen(const Names& vhosts, const std::string& vhost) {
  return vhosts.empty() || vhosts.contains(vhost);
}

void per_object(Context& context, std::shared_ptr<Request>, Responder responder) {
  send_metrics(std::move(responder), metrics_head(context, context.broker.overview({})),
               queue_series(context.broker, {}, ""));
}

void add_vhost_status(Context& context, std::vector<MetricSeries>& out) {
  std::vector<std::string> labels;
  for (const VhostInfo& vhost : context.broker.vhosts_without_totals())
    labels.push_back(metric_labels({{"vhost", vhost.name}}));
  const size_t rows = labels.size();
  out.push_back({"rabbitmq_cluster_vhost_status", "1 if the virtual host is running",
                 MetricType::Gauge, rows,
                 [labels = std::move(labels)](size_t row, SampleWriter& samples) {
                   samples.sample(labels[row], 1);
                 }});
}

/// The labels of a connection or an exchange, and its values at the time of the request.
struct ObjectRow {
  std::string labels;
  std::array<uint64_t, 3> values;
};
using ObjectRows = std::shared_ptr<const std::vector<ObjectRow>>;

MetricSeries object_series(const char* name, const char* help, MetricType type,
                           const ObjectRows& rows, size_t value) {
  return {name, help, type, rows->size(), [rows, value](size_t row, SampleWriter& samples) {
            samples.sample((*rows)[row].labels, as_double((*rows)[row].values.at(value)));
          }};
}

void add_connections(Context& context, const Names& vhosts, std::vector<MetricSeries>& out) {
  const auto rows = std::make_shared<std::vector<ObjectRow>>();
  for (const auto& connection : context.broker.connections({})) {
    const ConnectionInfo& info = connection->info;
    if (!chosen(vhosts, info.vhost)) continue;
    rows->push_back(
        {metric_labels({{"connection", info.name}, {"vhost", info.vhost}, {"user", info.user}}),
         {connection->bytes_in.load(std::memory_order_relaxed),
          connection->bytes_out.load(std::memory_order_relaxed),
          connection->channel_count.load(std::memory_order_relaxed)}});
  }
  out.push_back(object_series("rabbitmq_detailed_connection_incoming_bytes_total",
                              "Bytes received on the connection", MetricType::Counter, rows, 0));
  out.push_back(object_series("rabbitmq_detailed_connection_outgoing_bytes_total",
                              "Bytes sent on the connection", MetricType::Counter, rows, 1));
  out.push_back(object_series("rabbitmq_detailed_connection_channels",
                              "Open channels on the connection", MetricType::Gauge, rows, 2));
}

void add_exchanges(Context& context, const Names& vhosts, std::vector<MetricSeries>& out) {
  const auto rows = std::make_shared<std::vector<ObjectRow>>();
  for (const ExchangeInfo& exchange : context.broker.exchanges({})) {
    if (!chosen(vhosts, exchange.vhost)) continue;
    rows->push_back({metric_labels({{"vhost", exchange.vhost}, {"exchange", exchange.name}}),
                     {exchange.published_in, exchange.published_out}});
  }
  out.push_back(object_series("rabbitmq_detailed_exchange_messages_published_in_total",
                              "Messages published to the exchange", MetricType::Counter, rows, 0));
  out.push_back(object_series("rabbitmq_detailed_exchange_messages_published_out_total",
                              "Copies of messages that the exchange routed to queues",
                              MetricType::Counter, rows, 1));
}

/// The query selects the families and the vhosts, as in RabbitMQ. The names contain "detailed_".
void detailed(Context& context, std::shared_ptr<Request> request, Responder responder) {
  Names families, vhosts;
  for (const auto& [name, value] : request->query) {
    if (name == "family") families.insert(value);
    if (name == "vhost") vhosts.insert(value);
  }
  const auto wants = [&](std::initializer_list<const char*> any) {
    return std::any_of(any.begin(), any.end(),
                       [&](const char* one) { return families.contains(one); });
  };
  std::vector<MetricSeries> out;
  if (wants({"queue_coarse_metrics", "queue_metrics", "queue_consumer_count"})) {
    out = queue_series(context.broker, vhosts, "detailed_");
  }
  if (wants({"vhost_status"})) add_vhost_status(context, out);
  if (wants({"connection_coarse_metrics", "connection_metrics"}))
    add_connections(context, vhosts, out);
  if (wants({"exchange_metrics", "channel_exchange_metrics"})) add_exchanges(context, vhosts, out);
  send_metrics(std::move(responder), "", std::move(out));
}

}  // namespace

void add_metrics_routes(Router& router, Context& context, Access access) {
  router.add_direct(Method::get, "/metrics", access,
                    [&context](const Request&) { return aggregated(context); });
  router.add(Method::get, "/metrics/per-object", access, bound(context, per_object));
  router.add(Method::get, "/metrics/detailed", access, bound(context, detailed));
}

}  // namespace tarry::http
