#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "http/api/api.h"
#include "http/api/listing.h"
#include "tarrymq/monitor/samples.h"

namespace tarry::http {

/// Returns those counters that belong to `part`, each with its `_details`.
Json overview_counters_json(OverviewPart part, const OverviewInfo& info,
                            const HistoryBook::View& view, HistoryRange range);

/// What a request wants of the past: lengths_age and lengths_incr, msg_rates_...,
/// data_rates_..., node_stats_..., in seconds. Nothing said: only rates.
struct StatsRange {
  HistoryRange lengths, msg_rates, data_rates, node_stats;
  /// The error is the reason for a 400.
  static Result<StatsRange, std::string> parse(const Request& request);
};

/// `{"rate": 2.0}`, and with a range `samples` (newest first: {"sample", "timestamp"} with ms since
/// 1970), `avg`, `avg_rate`, and `since` for the beginning of the history. With a `figure`, that
/// includes the stored week.
Json details_json(const HistoryBook::View& view, size_t value, HistoryRange range,
                  std::optional<Figure> figure = {});
/// Returns the details of a queue figure that has a history.
Json details_json(const HistoryBook::View& view, Figure figure, HistoryRange range);
/// Returns "<field>_details".
std::string details_name(std::string_view field);
/// Returns the wanted part of message_stats of a queue, a vhost or all queues. An `internal` queue
/// has only the counters of a companion.
Json message_stats_json(const QueueNumbers& numbers, const HistoryBook::View& view,
                        HistoryRange range, const Fields& fields = {}, bool internal = false);
}  // namespace tarry::http
