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
void put_reasons(JsonWriter& out, const QueueNumbers& numbers, Figure figure) {
  for (const DeathReason reason : kDeathReasons) {
    const uint64_t count = numbers.of_reason(figure, reason);
    if (count > 0) out.put(death_reason_name(reason), count);
  }
}

/// `p99_ms` is the upper bound of the bucket that contains the 99th percentile. It is null if there
/// are no values, or if that is the last bucket, which has no bound.
void put_histogram(JsonWriter& out, const QueueNumbers& numbers, Figure figure) {
  const uint64_t count = numbers[figure];
  uint64_t so_far = 0;
  std::optional<uint64_t> p99;
  for (size_t i = 0; i < kHistogramBoundsMs.size() && count > 0 && !p99; ++i) {
    so_far += numbers.buckets(figure)[i];
    if (so_far >= count - count / 100) p99 = kHistogramBoundsMs[i];
  }
  out.put("count", count);
  out.put("mean_ms", count > 0 ? std::optional(numbers.sum_ms(figure) / count) : std::nullopt);
  out.put("p99_ms", p99);
}

void write_figure(JsonWriter& out, NodeOperations& node, const QueueNumbers& numbers,
                  const FigureRow& row) {
  switch (row.shape) {
    case FigureShape::by_reason:
      return out.object([&] { put_reasons(out, numbers, row.figure); });
    case FigureShape::histogram:
      return out.object([&] { put_histogram(out, numbers, row.figure); });
    case FigureShape::consumer_use:
      return out.value(numbers.consumer_capacity(node.now().ns));
    case FigureShape::single:
    case FigureShape::computed:
      break;
  }
  using enum FigureUnit;
  const uint64_t value = numbers[row.figure];
  if (value == 0 &&
      (row.unit == age_ms || row.unit == duration_ms || row.unit == epoch_s || row.unit == time_ms))
    return out.value(nullptr);
  if (row.unit == age_ms) return out.value(figure_age_ms(value, node.now().floor_ms()));
  out.value(row.unit == time_ms ? node.time_of_day().from_broker_ms(value) : value);
}

void put_figures(JsonWriter& out, NodeOperations& node, QueueType type, const QueueNumbers& numbers,
                 bool in_list) {
  static const auto kFields = figure_rows([](const FigureRow& row) { return !row.field.empty(); });
  static const auto kRetryStats =
      figure_rows([](const FigureRow& row) { return !row.retry_stat.empty(); });
  for (const FigureRow* row : kFields) {
    if (row->needs_stream && type != QueueType::stream) continue;
    if (row->figure == Figure::head_timestamp_s && !in_list) continue;
    if (out.field(row->field)) write_figure(out, node, numbers, *row);
  }
  out.put("messages_waiting", messages_waiting(numbers));
  out.object("retry_stats", [&] {
    for (const FigureRow* row : kRetryStats) {
      if (out.field(row->retry_stat)) write_figure(out, node, numbers, *row);
    }
  });
  // RabbitMQ has these names, and leaves them out while nothing waits.
  for (const auto& [field, figure] : {std::pair{"next_delayed_at", Figure::next_due_ms},
                                      std::pair{"last_delayed_at", Figure::last_due_ms}}) {
    if (const uint64_t ms = numbers[figure]; ms != 0)
      out.lazy(field, [&] { return node.time_of_day().from_broker_ms(ms); });
  }
}

const std::vector<const FigureRow*>& rows_with_details() {
  static const auto kRows = figure_rows([](const FigureRow& row) { return row.details; });
  return kRows;
}

bool wants_rates(const JsonWriter& out) {
  static const auto kNames = [] {
    std::vector<std::string> names{"message_stats", "messages_waiting_details"};
    for (const FigureRow* row : rows_with_details()) names.push_back(details_name(row->field));
    return names;
  }();
  return std::ranges::any_of(kNames, [&](const std::string& name) { return out.wants(name); });
}

void put_rates(JsonWriter& out, Context& context, const QueueInfo& queue, const StatsRange& range) {
  const QueueNumbers& numbers = queue.numbers;
  const QueueValues values =
      queue.internal ? internal_queue_values(numbers) : queue_values(numbers);
  const auto view = context.monitor.history.look(queue.id, values, stats_now());
  out.object("message_stats",
             [&] { put_message_stats(out, numbers, view, range.msg_rates, queue.internal); });
  for (const FigureRow* row : rows_with_details()) {
    const Figure figure = row->figure;
    if (queue.internal && figure != Figure::messages && figure != Figure::ready) continue;
    put_details(out, row->field, view, queue.internal ? Figure::delayed : figure, range.lengths);
  }
  if (!queue.internal) put_details(out, "messages_waiting", view, kWaitingValue, range.lengths);
}

/// The connection that an exclusive queue belongs to.
Json owner_json(Context& context, const QueueInfo& queue) {
  const auto connection = context.broker.connections->find(queue.exclusive_owner);
  if (!connection) return {};  // It has closed, and the queue is about to be deleted.
  const ConnectionInfo& info = connection->info;
  return Json{{"name", info.name}, {"peer_host", info.peer_host}, {"peer_port", info.peer_port}};
}

void write_flow_features(JsonWriter& out, const FlowSettings* flow) {
  if (flow == nullptr) return;
  if (flow->group_by && flow->takes_turns)
    out.value(flow->group_order == GroupOrder::none ? "groups" : "order");
  if (flow->rate || flow->group_rate) out.value("rate");
  if (flow->breaker_failures > 0) out.value("breaker");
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

void put_totals(JsonWriter& out, bool FigureRow::* shown, const QueueNumbers& totals,
                const HistoryBook::View& view, HistoryRange range) {
  for (const FigureRow& row : kFigureTable) {
    if (!(row.*shown) && !(row.needs_stream && row.in_overview)) continue;
    out.put(row.field, totals[row.figure]);
    if (row.details) put_details(out, row.field, view, row.figure, range);
  }
}

QueueNumbers listed_companion_numbers(const QueueNumbers& companion) {
  QueueNumbers numbers;
  for (const Figure figure : {Figure::next_due_ms, Figure::last_due_ms})
    numbers.set(figure, companion[figure]);
  return numbers;
}

void put_queue_fields(JsonWriter& out, Context& context, const QueueInfo& queue,
                      const StatsRange& range, bool in_list) {
  out.put("name", queue.name);
  out.put("vhost", queue.vhost);
  out.put("type", queue_type_name(queue.type));
  out.put("durable", queue.durable);
  out.put("exclusive", queue.exclusive);
  if (queue.exclusive) out.lazy("owner_pid_details", [&] { return owner_json(context, queue); });
  out.put("auto_delete", queue.auto_delete);
  out.put("internal", queue.internal);
  if (queue.internal) out.put("owner", queue.owner);
  out.put("arguments", queue.arguments);
  out.put("effective_arguments", queue.effective_arguments);
  out.put("state", queue.numbers[Figure::paused] != 0 ? "paused" : "running");
  out.put("node", context.node);
  if (queue.type == QueueType::stream)
    out.object("readers", [&] { out.put(context.node, queue.numbers[Figure::consumers]); });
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
  out.put("effective_policy_definition", queue.effective_policy_definition);
  if (in_list) {
    out.put("exclusive_consumer_tag", nullptr);
    out.put("single_active_consumer_tag", nullptr);
  }
  out.put("storage_version", 1);
  if (!queue.delivery_limit && queue.asks_for_no_limit)
    out.put("delivery_limit", "unlimited");
  else
    out.put("delivery_limit", queue.delivery_limit);
  out.put("retry_enabled", queue.retry_enabled);
  out.lazy("delayed_retry", [&] { return delayed_retry_text(queue); });
  out.put("keeps_jobs", queue.keeps_jobs);
  out.put_name_or_null("retry_rule", queue.retry_rule);
  out.array("flow_features", [&] { write_flow_features(out, queue.flow.get()); });
  out.put("dead_letter_exchange", queue.dead_letter_exchange);
  out.put_name_or_null("dead_letter_queue", queue.dead_letter_queue);
  put_idle_since(out, context, static_cast<int64_t>(queue.numbers[Figure::active_at_ns]));
  const bool is_companion = queue.internal && is_companion_name(queue.name);
  if (is_companion) out.put("owner_messages_delayed", queue.numbers[Figure::ready]);
  NodeOperations& node = *context.broker.node;
  if (is_companion && in_list)
    return put_figures(out, node, queue.type, listed_companion_numbers(queue.numbers), in_list);
  put_figures(out, node, queue.type, queue.numbers, in_list);
  if (wants_rates(out)) put_rates(out, context, queue, range);
}

}  // namespace tarry::http
