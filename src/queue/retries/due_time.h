#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "queue/core/queue_context.h"
#include "tarrymq/amqp/spec_0_9_1.h"
#include "tarrymq/amqp/table_view.h"

namespace tarry {

/// The end of the year 9999. Later times count as this one, so that none is taken for a halt.
inline constexpr uint64_t kDueTimeMsMax = 253'402'300'799'000;

/// Reads a header as milliseconds since 1970 (job-spec 5). Returns 0 if it is empty or 0, which ask
/// for no time, and nothing if it cannot be read.
std::optional<uint64_t> time_of_day_in(const FieldView& field);

inline bool has_due_times(const QueueContext& queue) {
  return queue.settings().jobs && queue.settings().jobs->job_due_by;
}

/// RabbitMQ's header for a due time as it is encoded, with its length before it (job-spec 29).
inline constexpr std::string_view kEncodedDeliveryTime = "\x13x-opt-delivery-time";

/// A search for the name is much cheaper than parsing the headers, so other messages lose no time.
inline bool may_have_delivery_time(const QueueContext& queue, ByteSpan header) {
  return header.size() > kContentHeaderFixedBytes + kEncodedDeliveryTime.size() &&
         queue.identity.type == QueueType::quorum &&
         as_text(header).find(kEncodedDeliveryTime) != std::string_view::npos &&
         !queue.settings().takes_dead_letters;
}

/// If this is false, due_time_of() finds no time in the content header.
inline bool may_have_due_time(const QueueContext& queue, ByteSpan header) {
  return has_due_times(queue) || may_have_delivery_time(queue, header);
}

struct DueTime {
  uint64_t ms = 0;  // in broker time; 0 if the message or its queue has none
  /// How far the time of day was ahead of broker time. Without it, `ms` follows no clock.
  std::optional<int64_t> clock_ahead_ms{};
  std::string error{};  // says which value cannot be read; `ms` is then 0

  bool holds_back(uint64_t now_ms) const { return ms > now_ms || !error.empty(); }
};

/// Returns the time that a content header asks for.
DueTime due_time_of(const QueueContext& queue, ByteSpan header);

}  // namespace tarry
