#pragma once

#include "http/api/listing.h"
#include "http/api/stats.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::http {

/// Returns the wanted fields of a queue or a companion, which are RabbitMQ's and our own.
Json queue_json(Context& context, const QueueInfo& queue, const Fields& fields,
                const StatsRange& range, bool in_list);
/// A list has a companion's messages and counters in the row of its owner. The companion's own row
/// keeps only the times, so that no sum over the list counts anything twice.
QueueNumbers listed_companion_numbers(const QueueNumbers& companion);
/// Returns the totals of the figures whose row has `shown` set, and those of the streams.
Json totals_json(bool FigureRow::*shown, const QueueNumbers& totals, const HistoryBook::View& view,
                 HistoryRange range);

}  // namespace tarry::http
