// The Prometheus routes (retry-spec section 8). Metrics have our own names, and also RabbitMQ's
// where dashboards and alert rules rely on those.
#include <algorithm>
#include <map>

#include "http/api/common.h"
#include "http/metrics/metrics.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/pattern.h"

namespace tarry::http {
namespace {

/// Puts what needs action, either by its kind alone or with the names of its object.
void put_alerts(MetricsText& out, Management& broker, bool per_object) {
  constexpr const char* kName = "tarrymq_needs_action";
  constexpr const char* kHelp = "Findings of the overview that need action";
  std::map<std::string, uint64_t> by_kind;
  for (const auto& one :
       broker.records ? broker.records->alerts() : std::set<RecordOperations::Alert>()) {
    if (!per_object) {
      ++by_kind[one.kind];
      continue;
    }
    out.gauge(kName, kHelp, 1,
              {{"kind", one.kind}, {"vhost", one.vhost}, {"queue", one.queue}, {"name", one.name}});
  }
  for (const auto& [kind, count] : by_kind)
    out.gauge(kName, kHelp, as_double(count), {{"kind", kind}});
  // So that the metric always exists, and its sum is 0 while all is well.
  out.gauge(kName, kHelp, 0, {{"kind", "none"}});
}

Response aggregated_metrics(Context& context, const Request&) {
  MetricsText out;
  const OverviewInfo info = context.broker.node->overview({});
  put_broker_metrics(out, context, info, {metric_group::kAggregated});
  put_client_sums(out, context.broker, info);
  QueueNumbers sums = info.totals;
  sums.set(Figure::planned, sums[Figure::planned] - info.in_delayed_exchanges);
  put_queue_sums(out, sums, context.broker.node->now());
  put_link_sums(out, context.broker);
  put_alerts(out, context.broker, false);
  return metrics_response(out.text());
}

/// Sends the selected metrics of the whole broker, followed by those of single objects.
void send_selected_metrics(Context& context, const OverviewInfo& info,
                           const MetricSelection& selection, Responder responder) {
  MetricsText head;
  put_broker_metrics(head, context, info, selection);
  if (selection.wants(metric_group::kPerObject)) put_alerts(head, context.broker, true);
  std::vector<MetricSeries> series;
  std::vector<StreamReaders> streams = add_queue_series(context.broker, selection, series);
  add_exchange_series(context.broker, selection, series);
  add_vhost_series(context.broker, selection, series);
  add_link_series(context.broker, selection, series);
  add_client_series(context.broker, selection, series);
  add_login_source_series(context.broker, selection, series);
  look_at_readers(context.broker, later_of(responder), std::move(streams),
                  [responder, selection, text = head.text(),
                   series = std::move(series)](const std::vector<StreamReaders>& found) mutable {
                    add_reader_series(found, selection, series);
                    send_metrics(responder, std::move(text), std::move(series));
                  });
}

void per_object_metrics(Context& context, std::shared_ptr<Request>, Responder responder) {
  send_selected_metrics(context, context.broker.node->overview({}), {metric_group::kPerObject},
                        std::move(responder));
}

/// Reads the parameters `family` and `vhost`. Unknown names select nothing, as in RabbitMQ.
MetricSelection detailed_selection(const Request& request) {
  MetricSelection selection;
  for (const auto& [name, value] : request.query) {
    if (name == "vhost") selection.vhosts.insert(value);
    if (name != "family") continue;
    const auto family = std::ranges::find(metric_group::kFamilies, std::string_view(value),
                                          &metric_group::Family::name);
    if (family != metric_group::kFamilies.end()) selection.groups |= family->groups;
  }
  // People sometimes type a password as their user name, so metrics_port does not show the names.
  if (!request.caller.monitoring()) selection.groups &= ~metric_group::kLoginSources;
  return selection;
}

/// Applies the parameter `queue`, which is a regular expression as in RabbitMQ.
Result<void, std::string> select_queues(Management& broker, const Request& request,
                                        MetricSelection& selection) {
  const auto is_queue = [](const auto& parameter) { return parameter.first == "queue"; };
  if (std::ranges::count_if(request.query, is_queue) > 1)
    return std::string("only one such parameter is allowed; join the patterns with |");
  const std::string* text = request.query_value("queue");
  if (!text || text->empty()) return {};
  auto pattern = Pattern::compile(*text);
  if (!pattern) return pattern.error();
  // The names are copied first, so that the pattern is tried under no lock.
  auto& names = selection.queue_names.emplace();
  for (const Scope& scope : selection.scopes())
    broker.queues->each(scope, [&](const QueueSummary& queue) { names.emplace(queue.name); });
  PatternScan scan(std::move(*pattern));
  std::erase_if(names, [&](const std::string& name) { return !scan.matches(name); });
  if (scan.gave_up()) return PatternScan::too_slow(*text);
  return {};
}

void detailed_metrics(Context& context, std::shared_ptr<Request> request, Responder responder) {
  MetricSelection selection = detailed_selection(*request);
  if (const auto selected = select_queues(context.broker, *request, selection); !selected)
    return responder.send(Response::bad_request("queue: " + selected.error()));
  send_selected_metrics(context, context.broker.node->overview_without_totals(), selection,
                        std::move(responder));
}

}  // namespace

void add_metrics_routes(Router& router, Context& context, Access access) {
  const Routes add{router, context, "Broker", access};
  add(kGet, "/metrics", aggregated_metrics, "Returns aggregated metrics in Prometheus format")
      .on(Work::survey)
      .produces("text/plain");
  add(kGet, "/metrics/per-object", per_object_metrics, "Returns the metrics of each object")
      .on(Work::monitoring)
      .produces("text/plain");
  add(kGet, "/metrics/detailed", detailed_metrics, "Returns the selected families of metrics")
      .on(Work::monitoring)
      .query({{"family vhost", Field::texts}, "queue"})
      .produces("text/plain");
}

}  // namespace tarry::http
