#include "http/api/stats.h"

#include "http/api/api.h"
#include "http/api/node_figures.h"
#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/vhosts.h"

namespace tarry::http {
namespace {

const SystemClock& stats_clock() {
  static const SystemClock clock;  // for rates only: nothing here is due
  return clock;
}

int64_t as_value(uint64_t v) { return static_cast<int64_t>(v); }

constexpr struct {
  OverviewPart part;
  const char* name;
  uint64_t OverviewInfo::*count;
} kOverviewCounters[] = {
    {OverviewPart::messages, "return_unroutable", &OverviewInfo::unroutable_returned},
    {OverviewPart::messages, "drop_unroutable", &OverviewInfo::unroutable_dropped},
    {OverviewPart::traffic, "recv_oct", &OverviewInfo::bytes_in},
    {OverviewPart::traffic, "send_oct", &OverviewInfo::bytes_out},
    {OverviewPart::churn, "connection_created", &OverviewInfo::connections_opened},
    {OverviewPart::churn, "connection_closed", &OverviewInfo::connections_closed},
    {OverviewPart::churn, "channel_created", &OverviewInfo::channels_opened},
    {OverviewPart::churn, "channel_closed", &OverviewInfo::channels_closed},
    {OverviewPart::churn, "queue_declared", &OverviewInfo::queues_declared},
    {OverviewPart::churn, "queue_created", &OverviewInfo::queues_created},
    {OverviewPart::churn, "queue_deleted", &OverviewInfo::queues_deleted},
};

/// Most samples of one answer: a page draws some hundred.
constexpr uint64_t kSamplesMax = 3'000;

Result<HistoryRange, std::string> parse_range(const Request& request, const std::string& kind) {
  HistoryRange range;
  for (const auto& [suffix, field] :
       {std::pair{"_age", &HistoryRange::age_s}, std::pair{"_incr", &HistoryRange::incr_s}}) {
    const auto value = query_integer(request, kind + suffix, 0, 1, Week::kKeptMs / 1000);
    if (!value) return value.error() + " (seconds)";
    range.*field = static_cast<uint32_t>(*value);
  }
  if ((range.age_s > 0) != (range.incr_s > 0))
    return kind + "_age and " + kind + "_incr must be given together";
  if (range.wanted() && range.age_s / range.incr_s > kSamplesMax) {
    return kind + "_age / " + kind + "_incr: at most " + std::to_string(kSamplesMax) + " samples";
  }
  return range;
}

}  // namespace

SteadyTime stats_now() { return stats_clock().steady_now(); }

uint64_t messages_waiting(const QueueNumbers& numbers) {
  return numbers[Figure::delayed] - std::min(numbers[Figure::delayed], numbers[Figure::planned]);
}

QueueValues queue_values(const QueueNumbers& numbers) {
  static constexpr auto kFigures = [] {
    std::array<Figure, kWaitingValue> figures{};
    size_t next = 0;
    for (const FigureRow& row : kFigureTable) {
      if (has_history(row)) figures[next++] = row.figure;
    }
    return figures;
  }();
  QueueValues values{};
  for (size_t i = 0; i < kWaitingValue; ++i) values[i] = as_value(numbers[kFigures[i]]);
  values[kWaitingValue] = as_value(messages_waiting(numbers));
  return values;
}

QueueValues internal_queue_values(QueueNumbers numbers) {
  numbers.set(Figure::delayed, numbers[Figure::ready]);
  numbers.set(Figure::ready, 0);
  return queue_values(numbers);
}

size_t history_position(Figure figure) {
  const auto earlier_rows = std::span(kFigureTable).first(static_cast<size_t>(figure));
  return static_cast<size_t>(std::ranges::count_if(earlier_rows, has_history));
}

std::vector<int64_t> overview_values(const OverviewInfo& info) {
  const QueueValues queues = queue_values(info.totals);
  std::vector<int64_t> values(queues.begin(), queues.end());
  for (const auto& counter : kOverviewCounters) values.push_back(as_value(info.*counter.count));
  return values;
}

Json overview_counters_json(OverviewPart part, const OverviewInfo& info,
                            const HistoryBook::View& view, HistoryRange range) {
  Json out;
  for (size_t i = 0; i < std::size(kOverviewCounters); ++i) {
    const auto& counter = kOverviewCounters[i];
    if (counter.part != part) continue;
    out[counter.name] = info.*counter.count;
    out[details_name(counter.name)] = details_json(view, kQueueValues + i, range);
  }
  return out;
}

std::array<int64_t, kConnectionValues> connection_values(const ConnectionFigures& connection) {
  return {as_value(connection.bytes_in.load(std::memory_order_relaxed)),
          as_value(connection.bytes_out.load(std::memory_order_relaxed))};
}

std::array<int64_t, kChannelStats.size()> channel_values(const ChannelFigures& channel) {
  const uint64_t sum =
      channel.delivered + channel.delivered_no_ack + channel.got + channel.got_no_ack;
  std::array<int64_t, kChannelStats.size()> values{};
  std::ranges::transform(kChannelStats, values.begin(), [&](const ChannelStat& stat) {
    return as_value(stat.counter ? (channel.*stat.counter).load() : sum);
  });
  return values;
}

std::array<int64_t, kExchangeValues> exchange_values(const ExchangeInfo& exchange) {
  return {as_value(exchange.published_in), as_value(exchange.published_out)};
}

std::string vhost_thing(std::string_view vhost) { return "v" + std::string(vhost); }
std::string tenant_thing(std::string_view user) { return "t" + std::string(user); }
std::string connection_thing(const ConnectionFigures& c) {
  return "c" + std::to_string(c.info.id.value);
}
std::string channel_thing(const ConnectionFigures& c, uint16_t number) {
  return "h" + std::to_string(c.info.id.value) + "." + std::to_string(number);
}
std::string exchange_thing(std::string_view vhost, std::string_view name) {
  return "e" + std::string(vhost) + '\0' + std::string(name);
}

Result<StatsRange, std::string> StatsRange::parse(const Request& request) {
  StatsRange out;
  for (const auto& [kind, field] :
       {std::pair{"lengths", &StatsRange::lengths}, std::pair{"msg_rates", &StatsRange::msg_rates},
        std::pair{"data_rates", &StatsRange::data_rates},
        std::pair{"node_stats", &StatsRange::node_stats}}) {
    auto range = parse_range(request, kind);
    if (!range) return range.error();
    out.*field = *range;
  }
  return out;
}

Json details_json(const HistoryBook::View& view, size_t value, HistoryRange range,
                  std::optional<Figure> figure) {
  Json out{{"rate", view.rate(value)}};
  if (!range.wanted()) return out;
  const int64_t now_ms = static_cast<int64_t>(stats_clock().system_now().floor_ms());
  Json samples = Json::array();
  double sum = 0;
  auto found = view.samples(value, range);
  const auto reach =
      figure ? view.add_week(*figure, found) : HistoryBook::View::Reach{view.age_ms()};
  for (const HistoryBook::Sample& sample : found) {
    samples.push_back(Json{{"sample", sample.value}, {"timestamp", now_ms - sample.age_ms}});
    sum += static_cast<double>(sample.value);
  }
  const double passed_s = static_cast<double>(found.back().age_ms - found.front().age_ms) / 1000;
  out["avg"] = sum / static_cast<double>(found.size());
  out["avg_rate"] =
      passed_s > 0 ? static_cast<double>(found.front().value - found.back().value) / passed_s : 0.0;
  out["since"] = now_ms - reach.age_ms;
  if (reach.is_partial) out["partial"] = true;
  out["samples"] = std::move(samples);
  return out;
}

Json details_json(const HistoryBook::View& view, Figure figure, HistoryRange range) {
  return details_json(view, history_position(figure), range, figure);
}

std::string details_name(std::string_view field) { return std::string(field) + "_details"; }

Json message_stats_json(const QueueNumbers& numbers, const HistoryBook::View& view,
                        HistoryRange range, const Fields& fields, bool internal) {
  Json out = Json::object();
  for (const FigureRow& row : kFigureTable) {
    if (row.message_stat.empty() || (internal && !row.in_companion)) continue;
    const std::string name(row.message_stat), details = details_name(name);
    if (fields.wants("message_stats", name)) out[name] = numbers[row.figure];
    if (fields.wants("message_stats", details))
      out[details] = details_json(view, row.figure, range);
  }
  // Snoozes also count as rejected and as scheduled retries, so a chart of failures needs them.
  if (!internal && fields.wants("message_stats", "snooze"))
    out["snooze"] = numbers[Figure::snoozed];
  if (!internal && fields.wants("message_stats", "snooze_details"))
    out["snooze_details"] = details_json(view, Figure::snoozed, range);
  // It is the only sign of an idle poller. A history would cost memory for every queue.
  if (!internal && fields.wants("message_stats", "get_empty"))
    out["get_empty"] = numbers[Figure::got_empty];
  return out;
}

void sample_everything(Context& context, SteadyTime now) {
  HistoryBook& book = context.history;
  std::array<size_t, Week::kFigures.size()> in_week{};
  std::ranges::transform(Week::kFigures, in_week.begin(), history_position);
  book.set_broker_time(now, context.broker.node->now());
  book.begin_round(now);
  book.record(kOverviewThing, overview_values(context.broker.node->overview({})), Keep::day,
              in_week);
  book.record(kNodeThing, node_values(context), Keep::day);
  for (const VhostInfo& vhost : context.broker.vhosts->list()) {
    book.record(vhost_thing(vhost.name), queue_values(vhost.totals), Keep::day, in_week,
                vhost.name);
  }
  context.broker.queues->each({}, [&](const QueueSummary& queue) {
    if (!queue.internal) {
      book.record(queue.id, queue_values(queue.numbers), Keep::hour,
                  queue.exclusive ? HistoryBook::Positions() : in_week, queue.vhost);
    } else if (queue.type == QueueType::holding) {  // A companion shares the history of its owner.
      book.record(queue.id, internal_queue_values(queue.numbers), Keep::hour, {}, queue.vhost);
    }
  });
  for (const ExchangeInfo& exchange : context.broker.exchanges->list({})) {
    book.record(exchange_thing(exchange.vhost, exchange.name), exchange_values(exchange),
                Keep::hour, {}, exchange.vhost);
  }
  for (const auto& connection : context.broker.connections->list({})) {
    book.record(connection_thing(*connection), connection_values(*connection), Keep::minutes, {},
                connection->info.vhost);
    for (const auto& channel : connection->channels()) {
      book.record(channel_thing(*connection, channel->number), channel_values(*channel),
                  Keep::minutes, {}, connection->info.vhost);
    }
  }
  book.end_round();
}

}  // namespace tarry::http
