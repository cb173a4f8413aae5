#pragma once

// Which figures the history keeps of each thing, in which order, and under which name.

#include <algorithm>
#include <array>
#include <atomic>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/broker/management/node.h"
#include "tarrymq/monitor/history.h"
#include "tarrymq/queue/queue_figures.h"
#include "tarrymq/session/connection_list.h"

namespace tarry {
struct ExchangeInfo;
}

namespace tarry::monitor {

struct Monitor;

/// HistoryBook keeps the figures that the API shows with `_details`.
constexpr bool has_history(const FigureRow& row) {
  return row.details || !row.message_stat.empty() || row.figure == Figure::snoozed;
}
inline constexpr size_t kWaitingValue = std::ranges::count_if(kFigureTable, has_history);
inline constexpr size_t kQueueValues = kWaitingValue + 1;
/// Returns how many messages are in the state `waiting`.
uint64_t messages_waiting(const QueueNumbers& numbers);
/// Returns how many messages are ready or unacknowledged.
uint64_t messages_at_hand(const QueueNumbers& numbers);
/// The figures with a history of a queue, a vhost or all queues, in the order of the table, and
/// then messages_waiting().
using QueueValues = std::array<int64_t, kQueueValues>;
QueueValues queue_values(const QueueNumbers& numbers);
/// An internal queue lists its waiting messages as ready, but the history has them as delayed,
/// because a companion shares the history of its owner.
QueueValues internal_queue_values(QueueNumbers numbers);
/// Returns where a figure with a history is in QueueValues.
size_t history_position(Figure figure);

/// The broker as a whole has counters of its own, which follow the QueueValues in its history.
std::vector<int64_t> overview_values(const OverviewInfo& info);
enum class OverviewPart : uint8_t { messages, traffic, churn };
inline constexpr struct OverviewCounter {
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

enum ConnectionValue : size_t { kRecvOct, kSendOct, kConnectionValues };
std::array<int64_t, kConnectionValues> connection_values(const ConnectionFigures& connection);

/// The message_stats of a channel, in the order of their values in the history.
struct ChannelStat {
  const char* name;
  std::atomic<uint64_t> ChannelFigures::*counter;  // null: the sum of deliveries and gets
};
inline constexpr auto kChannelStats = std::to_array<ChannelStat>({
    {"publish", &ChannelFigures::published},
    {"confirm", &ChannelFigures::confirmed},
    {"return_unroutable", &ChannelFigures::returned},
    {"drop_unroutable", &ChannelFigures::unroutable},
    {"deliver", &ChannelFigures::delivered},
    {"deliver_no_ack", &ChannelFigures::delivered_no_ack},
    {"get", &ChannelFigures::got},
    {"get_no_ack", &ChannelFigures::got_no_ack},
    {"get_empty", &ChannelFigures::got_empty},
    {"deliver_get", nullptr},
    {"redeliver", &ChannelFigures::redelivered},
    {"ack", &ChannelFigures::acked},
    {"reject", &ChannelFigures::rejected},
});
std::array<int64_t, kChannelStats.size()> channel_values(const ChannelFigures& channel);

enum ExchangeValue : size_t { kPublishIn, kPublishOut, kExchangeValues };
std::array<int64_t, kExchangeValues> exchange_values(const ExchangeInfo& exchange);

// Names of things in the book.
inline const std::string kOverviewThing = "o";
inline const std::string kNodeThing = "n";
std::string tenant_thing(
    std::string_view user);  // what a user who does not see all sees; known while he looks
std::string vhost_thing(std::string_view vhost);
std::string connection_thing(const ConnectionFigures& connection);
std::string channel_thing(const ConnectionFigures& connection, uint16_t number);
std::string exchange_thing(std::string_view vhost, std::string_view name);

/// The time by which rates are reckoned.
SteadyTime stats_now();

/// One round of sampling over everything there is: what charts and rates are made of.
void sample_everything(Monitor& monitor, SteadyTime now);

}  // namespace tarry::monitor
