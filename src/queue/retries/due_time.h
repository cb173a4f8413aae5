#pragma once

#include <cstdint>

#include "queue/core/queue_context.h"
#include "tarrymq/amqp/table_view.h"

namespace tarry {

/// The end of the year 9999. Later times count as this one, so that none is taken for a halt.
inline constexpr uint64_t kDueTimeMsMax = 253'402'300'799'000;

/// Reads a header as milliseconds since 1970 (job-spec 5). Returns 0 if it is no time.
uint64_t time_of_day_in(const FieldView& field);

inline bool has_due_times(const QueueContext& queue) {
  return queue.settings().jobs && queue.settings().jobs->job_due_by;
}

/// Returns the broker time that a content header asks for, or 0 if it or the queue has none. It
/// sets `mistaken` if the value is not empty, but is no time or seems to be in seconds.
uint64_t due_time_of(const QueueContext& queue, ByteSpan header, bool* mistaken = nullptr);

}  // namespace tarry
