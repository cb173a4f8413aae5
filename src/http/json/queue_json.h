#pragma once

#include "http/api/listing.h"
#include "http/api/stats.h"
#include "tarrymq/broker/management/queues.h"

namespace tarry::http {

/// Puts the fields of a queue or a companion, which are RabbitMQ's and our own. Outside of a list,
/// it leaves out those that only the queue itself can tell.
void put_queue_fields(JsonWriter& out, Context& context, const QueueInfo& queue,
                      const StatsRange& range, bool in_list);
/// A list has a companion's messages and counters in the row of its owner. The companion's own row
/// keeps only the times, so that no sum over the list counts anything twice.
QueueNumbers listed_companion_numbers(const QueueNumbers& companion);
/// Puts the totals of the figures whose row has `shown` set, and those of the streams.
void put_totals(JsonWriter& out, bool FigureRow::* shown, const QueueNumbers& totals,
                const HistoryBook::View& view, HistoryRange range);

}  // namespace tarry::http
