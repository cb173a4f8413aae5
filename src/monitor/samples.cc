#include "tarrymq/monitor/samples.h"

#include "tarrymq/broker/management/connections.h"
#include "tarrymq/broker/management/exchanges.h"
#include "tarrymq/broker/management/node.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/broker/management/vhosts.h"
#include "tarrymq/monitor/monitor.h"
#include "tarrymq/monitor/node_figures.h"

namespace tarry::monitor {
namespace {

int64_t as_value(uint64_t v) { return static_cast<int64_t>(v); }

}  // namespace

SteadyTime stats_now() {
  static const SystemClock clock;  // for rates only: nothing here is due
  return clock.steady_now();
}

uint64_t messages_waiting(const QueueNumbers& numbers) {
  return numbers[Figure::delayed] - std::min(numbers[Figure::delayed], numbers[Figure::planned]);
}

uint64_t messages_at_hand(const QueueNumbers& numbers) {
  return numbers[Figure::ready] + numbers[Figure::unacked];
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
  static constexpr auto kPositions = [] {
    std::array<size_t, kFigureTable.size()> positions{};
    for (size_t i = 1; i < positions.size(); ++i)
      positions[i] = positions[i - 1] + (has_history(kFigureTable[i - 1]) ? 1 : 0);
    return positions;
  }();
  return kPositions[static_cast<size_t>(figure)];
}

std::vector<int64_t> overview_values(const OverviewInfo& info) {
  const QueueValues queues = queue_values(info.totals);
  std::vector<int64_t> values(queues.begin(), queues.end());
  for (const auto& counter : kOverviewCounters) values.push_back(as_value(info.*counter.count));
  return values;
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

void sample_everything(Monitor& monitor, SteadyTime now) {
  HistoryBook& book = monitor.history;
  std::array<size_t, Week::kFigures.size()> in_week{};
  std::ranges::transform(Week::kFigures, in_week.begin(), history_position);
  book.set_broker_time(now, monitor.broker.node->now());
  book.begin_round(now);
  book.record(kOverviewThing, overview_values(monitor.broker.node->overview({})), Keep::day,
              in_week);
  book.record(kNodeThing, node_values(node_figures(monitor)), Keep::day);
  for (const VhostInfo& vhost : monitor.broker.vhosts->list()) {
    book.record(vhost_thing(vhost.name), queue_values(vhost.totals), Keep::day, in_week,
                vhost.name);
  }
  monitor.broker.queues->each({}, [&](const QueueSummary& queue) {
    if (!queue.internal) {
      book.record(queue.id, queue_values(queue.numbers), Keep::hour,
                  queue.exclusive ? HistoryBook::Positions() : in_week, queue.vhost);
    } else if (queue.type == QueueType::holding) {  // A companion shares the history of its owner.
      book.record(queue.id, internal_queue_values(queue.numbers), Keep::hour, {}, queue.vhost);
    }
  });
  for (const ExchangeInfo& exchange : monitor.broker.exchanges->list({})) {
    book.record(exchange_thing(exchange.vhost, exchange.name), exchange_values(exchange),
                Keep::hour, {}, exchange.vhost);
  }
  for (const auto& connection : monitor.broker.connections->list({})) {
    book.record(connection_thing(*connection), connection_values(*connection), Keep::minutes, {},
                connection->info.vhost);
    for (const auto& channel : connection->channels()) {
      book.record(channel_thing(*connection, channel->number), channel_values(*channel),
                  Keep::minutes, {}, connection->info.vhost);
    }
  }
  book.end_round();
}

}  // namespace tarry::monitor
