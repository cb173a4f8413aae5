#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "http/api/api.h"
#include "http/api/listing.h"
#include "tarrymq/monitor/samples.h"

namespace tarry::http {

/// Puts those counters that belong to `part`, each with its `_details`.
void put_overview_counters(JsonWriter& out, OverviewPart part, const OverviewInfo& info,
                           const HistoryBook::View& view, HistoryRange range);

/// What a request wants of the past: lengths_age and lengths_incr, msg_rates_...,
/// data_rates_..., node_stats_..., in seconds. Nothing said: only rates.
struct StatsRange {
  HistoryRange lengths, msg_rates, data_rates, node_stats;
  /// The error is the reason for a 400.
  static Result<StatsRange, std::string> parse(const Request& request);
};

/// Puts the `_details` of `field`: `{"rate": 2.0}`, and with a range `samples` (newest first:
/// {"sample", "timestamp"} with ms since 1970), `avg`, `avg_rate`, and `since` for the beginning of
/// the history. With a `figure`, that includes the stored week.
void put_details(JsonWriter& out, std::string_view field, const HistoryBook::View& view,
                 size_t value, HistoryRange range, std::optional<Figure> figure = {});
/// Puts the details of a queue figure that has a history.
void put_details(JsonWriter& out, std::string_view field, const HistoryBook::View& view,
                 Figure figure, HistoryRange range);
/// Returns "<field>_details".
std::string details_name(std::string_view field);
/// Puts the fields of the message_stats of a queue, a vhost or all queues. An `internal` queue has
/// only the counters of a companion.
void put_message_stats(JsonWriter& out, const QueueNumbers& numbers, const HistoryBook::View& view,
                       HistoryRange range, bool internal = false);
/// Picks rows of the table of figures, so that a list need not walk all of it for each queue.
std::vector<const FigureRow*> figure_rows(bool (*is_wanted)(const FigureRow&));

}  // namespace tarry::http
