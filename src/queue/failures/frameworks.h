#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/amqp/table_writer.h"
#include "tarrymq/queue/dead_letter_sink.h"
#include "tarrymq/queue/message_filter.h"

// Reads what frameworks write into their messages (retry-spec 51).
namespace tarry {

inline constexpr std::string_view kFaultReason = "error_queue";

/// What MassTransit, Spring or NServiceBus says about a message that it has published to an error
/// queue. The views point into the record.
struct Fault {
  std::string origin;  // "" if it cannot be known
  std::string error;
  std::optional<RouteParts> route;  // by which it reached its origin
  std::optional<uint64_t> time_of_day_ms;
  std::optional<int64_t> retries;
};

/// The queue that has a message, and the router of the calling shard, which may be null.
struct FaultHolder {
  const QueueIdentity& identity;
  DeadLetterSink* router;
};

/// Requires PropertiesView::has_fault. Returns nothing for a message that has been dealt with. The
/// origin is the holder itself if the message is at work again.
std::optional<Fault> read_fault(const FaultHolder& home, ByteSpan route,
                                const PropertiesView& properties);
/// Removes what a framework has added to `headers`, and with `counts` also its count of retries.
void erase_fault(TableWriter& headers, bool counts);
/// Returns true if an action with this filter takes faults. One that only sweeps by state, time or
/// attempts does not, because other tools may be in charge of the error queues.
bool names_faults(const MessageFilter& filter);

/// Celery retries or replaces a task by publishing its id again, and then acknowledges the first.
/// To drop that copy would lose the task, and to let it replace would lose a newer one. It comes
/// from another process than the one that holds the delivery, so only its headers tell.
bool continues_celery_task(ByteSpan headers);

bool has_dramatiq_eta(const RecordView& record);
/// Dramatiq's workers hold such a message unacknowledged until it is due, and then publish it anew.
inline bool is_held_until_due(const RecordView& record) {
  return as_text(record.body.bytes()).starts_with(R"({"queue_name":)") && has_dramatiq_eta(record);
}

/// These return "" if the message has none.
std::string dramatiq_trace(const RecordView& record);
std::string task_name(const RecordView& record);

}  // namespace tarry
