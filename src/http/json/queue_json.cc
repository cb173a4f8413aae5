#include "http/json/queue_json.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "http/api/common.h"
#include "http/json/cluster_view.h"
#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/queue/flow.h"
#include "tarrymq/runtime/retry_names.h"

namespace tarry::http {
namespace {

/// Lists the reasons that have occurred.
Json by_reason_json(const QueueNumbers& numbers, Figure figure) {
  Json out = Json::object();
  for (const DeathReason reason : kDeathReasons) {
    const uint64_t count = numbers.of_reason(figure, reason);
    if (count > 0) out[death_reason_name(reason)] = count;
  }
  return out;
}

/// `p99_ms` is the upper bound of the bucket that contains the 99th percentile. It is null if there
/// are no values, or if that is the last bucket, which has no bound.
Json histogram_json(const QueueNumbers& numbers, Figure figure) {
  const uint64_t count = numbers[figure];
  uint64_t so_far = 0;
  Json p99;
  for (size_t i = 0; i < kHistogramBoundsMs.size() && count > 0 && p99.is_null(); ++i) {
    so_far += numbers.buckets(figure)[i];
    if (so_far >= count - count / 100) p99 = kHistogramBoundsMs[i];
  }
  return Json{{"count", count},
              {"mean_ms", count > 0 ? Json(numbers.sum_ms(figure) / count) : Json()},
              {"p99_ms", p99}};
}

Json figure_json(Management& broker, const QueueNumbers& numbers, const FigureRow& row) {
  switch (row.shape) {
    case FigureShape::by_reason:
      return by_reason_json(numbers, row.figure);
    case FigureShape::histogram:
      return histogram_json(numbers, row.figure);
    case FigureShape::consumer_use:
      return numbers.consumer_capacity(broker.node->now().ns);
    case FigureShape::single:
    case FigureShape::computed:
      break;
  }
  const uint64_t value = numbers[row.figure];
  if (row.unit == FigureUnit::age_ms)
    return value == 0 ? Json() : Json(figure_age_ms(value, broker.node->now().floor_ms()));
  if ((row.unit == FigureUnit::duration_ms || row.unit == FigureUnit::epoch_s) && value == 0)
    return {};
  if (row.unit != FigureUnit::time_ms) return value;
  return value == 0 ? Json() : Json(broker.node->time_of_day().from_broker_ms(value));
}

Json retry_stats_json(Management& broker, const QueueNumbers& numbers) {
  Json out = Json::object();
  for (const FigureRow& row : kFigureTable) {
    if (!row.retry_stat.empty())
      out[std::string(row.retry_stat)] = figure_json(broker, numbers, row);
  }
  return out;
}

void put_figures(ObjectWriter& out, Management& broker, QueueType type,
                 const QueueNumbers& numbers) {
  for (const FigureRow& row : kFigureTable) {
    if (row.needs_stream && type != QueueType::stream) continue;
    if (!row.field.empty()) out.lazy(row.field, [&] { return figure_json(broker, numbers, row); });
  }
  out.put("messages_waiting", messages_waiting(numbers));
  out.lazy("retry_stats", [&] { return retry_stats_json(broker, numbers); });
  // RabbitMQ has these names, and leaves them out while nothing waits.
  for (const auto& [field, figure] : {std::pair{"next_delayed_at", Figure::next_due_ms},
                                      std::pair{"last_delayed_at", Figure::last_due_ms}}) {
    if (const uint64_t ms = numbers[figure]; ms != 0)
      out.lazy(field, [&] { return Json(broker.node->time_of_day().from_broker_ms(ms)); });
  }
}

/// The `<field>_details` of a queue. The names are built once, because a listing asks for them for
/// every queue.
const std::vector<std::pair<Figure, std::string>>& details_fields() {
  static const auto kFields = [] {
    std::vector<std::pair<Figure, std::string>> all;
    for (const FigureRow& row : kFigureTable) {
      if (row.details) all.emplace_back(row.figure, details_name(row.field));
    }
    return all;
  }();
  return kFields;
}

bool wants_rates(const Fields& fields) {
  return fields.wants("message_stats") || fields.wants("messages_waiting_details") ||
         std::ranges::any_of(details_fields(),
                             [&](const auto& one) { return fields.wants(one.second); });
}

void put_rates(Context& context, ObjectWriter& out, const QueueInfo& queue, const Fields& fields,
               const StatsRange& range) {
  const QueueNumbers& numbers = queue.numbers;
  const QueueValues values =
      queue.internal ? internal_queue_values(numbers) : queue_values(numbers);
  const auto view = context.monitor.history.look(queue.id, values, stats_now());
  out.lazy("message_stats", [&] {
    return message_stats_json(numbers, view, range.msg_rates, fields, queue.internal);
  });
  for (const auto& [figure, name] : details_fields()) {
    if (queue.internal && figure != Figure::messages && figure != Figure::ready) continue;
    const Figure source = queue.internal ? Figure::delayed : figure;
    out.lazy(name, [&] { return details_json(view, source, range.lengths); });
  }
  if (queue.internal) return;
  out.lazy("messages_waiting_details",
           [&] { return details_json(view, kWaitingValue, range.lengths); });
}

/// The connection that an exclusive queue belongs to.
Json owner_json(Context& context, const QueueInfo& queue) {
  const auto connection = context.broker.connections->find(queue.exclusive_owner);
  if (!connection) return {};  // It has closed, and the queue is about to be deleted.
  const ConnectionInfo& info = connection->info;
  return Json{{"name", info.name}, {"peer_host", info.peer_host}, {"peer_port", info.peer_port}};
}

Json flow_features_json(const FlowSettings* flow) {
  Json out = Json::array();
  if (flow == nullptr) return out;
  if (flow->group_by && flow->takes_turns)
    out.push_back(flow->group_order == GroupOrder::none ? "groups" : "order");
  if (flow->rate || flow->group_rate) out.push_back("rate");
  if (flow->breaker_failures > 0) out.push_back("breaker");
  return out;
}

/// RabbitMQ has no type for rejections alone, and `all` is the one that also delays both kinds.
std::string delayed_retry_text(const QueueInfo& queue) {
  if (!queue.retry_enabled) return "disabled";
  const RetrySettings& retry = queue.retry;
  uint64_t least_ms = retry_delay_ms(retry, UINT32_MAX), most_ms = least_ms;
  for (size_t n = retry.delays ? retry.delays.ms().size() : 1; n > 0; --n) {
    least_ms = std::min(least_ms, retry_delay_ms(retry, n));
    most_ms = std::max(most_ms, retry_delay_ms(retry, n));
  }
  const std::string type = retry.type == RetryType::failed     ? "failed"
                           : retry.type == RetryType::returned ? "returned"
                                                               : "all";
  return type + " (min: " + std::to_string(least_ms) + "ms, max: " + std::to_string(most_ms) +
         "ms)";
}

}  // namespace

Json totals_json(bool FigureRow::*shown, const QueueNumbers& totals, const HistoryBook::View& view,
                 HistoryRange range) {
  Json out = Json::object();
  for (const FigureRow& row : kFigureTable) {
    if (!(row.*shown) && !(row.needs_stream && row.in_overview)) continue;
    out[std::string(row.field)] = totals[row.figure];
    if (row.details) out[details_name(row.field)] = details_json(view, row.figure, range);
  }
  return out;
}

QueueNumbers listed_companion_numbers(const QueueNumbers& companion) {
  QueueNumbers numbers;
  for (const Figure figure : {Figure::next_due_ms, Figure::last_due_ms})
    numbers.set(figure, companion[figure]);
  return numbers;
}

Json queue_json(Context& context, const QueueInfo& queue, const Fields& fields,
                const StatsRange& range, bool in_list) {
  ObjectWriter out(fields);
  out.put("name", queue.name);
  out.put("vhost", queue.vhost);
  out.put("type", queue_type_name(queue.type));
  out.put("durable", queue.durable);
  out.put("exclusive", queue.exclusive);
  if (queue.exclusive) out.lazy("owner_pid_details", [&] { return owner_json(context, queue); });
  out.put("auto_delete", queue.auto_delete);
  out.put("internal", queue.internal);
  if (queue.internal) out.put("owner", queue.owner);
  out.lazy("arguments", [&] { return to_json(queue.arguments); });
  out.lazy("effective_arguments", [&] { return Json(queue.effective_arguments); });
  out.put("state", queue.numbers[Figure::paused] != 0 ? "paused" : "running");
  out.put("node", context.node);
  if (queue.type == QueueType::stream)
    out.lazy("readers", [&] { return Json{{context.node, queue.numbers[Figure::consumers]}}; });
  if (queue.type == QueueType::quorum || queue.type == QueueType::stream) {
    out.put("leader", context.node);
    const auto members = [&context](bool only_running) {
      return context.cluster == nullptr
                 ? Json::array({context.node})
                 : member_names_json(context.cluster->status(), only_running);
    };
    out.lazy("members", [&] { return members(false); });
    out.lazy("online", [&] { return members(true); });
  }
  out.put_name_or_null("policy", queue.policy);
  out.put_name_or_null("operator_policy", queue.operator_policy);
  out.lazy("effective_policy_definition",
           [&] { return to_json(queue.effective_policy_definition); });
  out.put("exclusive_consumer_tag", Json());
  out.put("single_active_consumer_tag", Json());
  out.put("storage_version", 1);
  const Json no_limit = queue.asks_for_no_limit ? Json("unlimited") : Json();
  out.put("delivery_limit", queue.delivery_limit ? Json(*queue.delivery_limit) : no_limit);
  out.put("retry_enabled", queue.retry_enabled);
  out.lazy("delayed_retry", [&] { return Json(delayed_retry_text(queue)); });
  out.put("keeps_jobs", queue.keeps_jobs);
  out.put_name_or_null("retry_rule", queue.retry_rule);
  out.lazy("flow_features", [&] { return flow_features_json(queue.flow.get()); });
  out.put("dead_letter_exchange", or_null(queue.dead_letter_exchange));
  out.put_name_or_null("dead_letter_queue", queue.dead_letter_queue);
  put_idle_since(out, context, static_cast<int64_t>(queue.numbers[Figure::active_at_ns]));
  const bool is_companion = queue.internal && is_companion_name(queue.name);
  if (is_companion) out.put("owner_messages_delayed", queue.numbers[Figure::ready]);
  if (is_companion && in_list) {
    put_figures(out, context.broker, queue.type, listed_companion_numbers(queue.numbers));
  } else {
    put_figures(out, context.broker, queue.type, queue.numbers);
    if (wants_rates(fields)) put_rates(context, out, queue, fields, range);
  }
  return out.take();
}

}  // namespace tarry::http
