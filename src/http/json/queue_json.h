#pragma once

#include "http/api/listing.h"
#include "http/api/stats.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::http {

/// Returns the wanted fields of a queue or a companion, which are RabbitMQ's and our own.
Json queue_json(Context& context, const QueueInfo& queue, const Fields& fields,
                const StatsRange& range);
/// Returns the totals of the figures whose row has `shown` set, and those of the streams.
Json totals_json(bool FigureRow::*shown, const QueueNumbers& totals, const HistoryBook::View& view,
                 HistoryRange range);

}  // namespace tarry::http
