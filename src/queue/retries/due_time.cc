#include "queue/retries/due_time.h"

#include <algorithm>
#include <cmath>
#include <string>

#include "tarrymq/amqp/delay.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/runtime/calendar_text.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/time_of_day.h"

namespace tarry {
namespace {

/// The sizes of the units do not overlap from 2001 to 2286. A number outside of them is more likely
/// a delay or a mistake than a time.
std::optional<uint64_t> time_of_day_in_number(double number) {
  constexpr double kYear1To1970Ms = 62'135'596'800'000, kIn2001Ms = 1e12;
  if (number == 0) return 0;
  double ms = 0;
  if (number < 1e10) {
    ms = number * 1000;
  } else if (number < 1e15) {
    ms = number;
  } else if (number < 1e16) {
    ms = number / 1e3;
  } else if (number < 1e18) {
    ms = number / 1e4 - kYear1To1970Ms;  // the ticks of .NET
  } else {
    ms = number / 1e6;
  }
  if (ms < kIn2001Ms) return std::nullopt;
  return static_cast<uint64_t>(std::min(std::ceil(ms), static_cast<double>(kDueTimeMsMax)));
}

std::optional<uint64_t> time_of_day_in_text(std::string_view text) {
  if (without_white_space(text).empty()) return 0;
  const auto ms = parse_calendar_text_ms(text);
  if (!ms) return std::nullopt;
  return std::clamp<int64_t>(*ms, 0, kDueTimeMsMax);
}

/// As in RabbitMQ, an integer always has milliseconds, and a small timestamp is long past.
std::optional<uint64_t> delivery_time_in(const FieldView& field) {
  if (field.type == 'T') return time_of_day_in(field).value_or(0);
  const auto ms = field_integer(field);
  return ms ? std::optional<uint64_t>(std::clamp<int64_t>(*ms, 0, kDueTimeMsMax))
            : time_of_day_in(field);
}

[[gnu::cold]] DueTime unreadable_time(const FieldView& field) {
  constexpr size_t kValueBytesMax = 100;
  const FieldValue value = field_value(field);
  return {.error = "The due time '" +
                   printable(value.to_text().substr(0, kValueBytesMax), kValueBytesMax) +
                   "' in the header " + printable(field.name) +
                   " cannot be read; send a date in ISO format, or epoch milliseconds"};
}

}  // namespace

std::optional<uint64_t> time_of_day_in(const FieldView& field) {
  if (field.type == 'V') return 0;
  if (field.type == 'T') {
    // AMQP asks for seconds, but many clients put milliseconds there.
    const auto number = static_cast<double>(load_be<uint64_t>(field.value.data()));
    return time_of_day_in_number(number >= 1e10 && number < 1e12 ? number * 1000 : number);
  }
  if (const auto number = number_in(field_value(field))) {
    // A float of 32 bits is up to a minute off, and must not be early.
    return time_of_day_in_number(field.type == 'f' ? *number * (1 + 0x1p-24) : *number);
  }
  if (field.type == 'S' || field.type == 'x') return time_of_day_in_text(as_text(field.value));
  return std::nullopt;
}

DueTime due_time_of(const QueueContext& queue, ByteSpan header) {
  if (!may_have_due_time(queue, header)) return {};
  const auto view = PropertiesView::parse(header);
  if (!view) return {};
  constexpr std::string_view kDeliveryTime = kEncodedDeliveryTime.substr(1);
  const std::string_view name =
      has_due_times(queue) ? std::string_view(queue.settings().jobs->job_due_by->header) : "";
  const auto own = name.empty() ? std::nullopt : find_field(view->headers, name);
  const auto rabbit = name != kDeliveryTime && may_have_delivery_time(queue, header)
                          ? find_field(view->headers, kDeliveryTime)
                          : std::nullopt;
  const std::optional<uint64_t> own_ms = own ? time_of_day_in(*own) : 0;
  const std::optional<uint64_t> rabbit_ms = rabbit ? delivery_time_in(*rabbit) : 0;
  if (!own_ms || !rabbit_ms) return unreadable_time(own_ms ? *rabbit : *own);
  const uint64_t time_of_day_ms = std::max(*own_ms, *rabbit_ms);
  if (time_of_day_ms == 0) return {};
  const TimeOfDay day = TimeOfDayMeter().read(queue.shard.clock());
  return {day.to_broker_ms(time_of_day_ms), day.ahead_ms};
}

uint64_t QueueContext::ttl_start_ms(const RecordView& record) const {
  if (!ttl_starts_when_due_) return record.published_ms;
  const DueTime due = due_time_of(*this, record.header);
  // A time that cannot be read may be any, so no TTL ends the halted job.
  return std::max(record.published_ms, due.error.empty() ? due.ms : kDueTimeMsMax);
}

}  // namespace tarry
