#pragma once

#include "http/api/listing.h"
#include "http/api/stats.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::http {

/// Returns the wanted fields of a queue or a companion, which are RabbitMQ's and our own.
Json queue_json(Context& context, const QueueInfo& queue, const Fields& fields,
                const StatsRange& range);
/// Returns the message totals in a vhost's object, each with its `_details`.
Json vhost_totals_json(const QueueNumbers& totals, const HistoryBook::View& view,
                       HistoryRange range);
/// Returns the overview's `queue_totals`.
Json overview_totals_json(const QueueNumbers& totals, const HistoryBook::View& view,
                          HistoryRange range);

}  // namespace tarry::http
