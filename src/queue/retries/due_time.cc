#include "queue/retries/due_time.h"

#include <algorithm>
#include <cmath>
#include <string>

#include "tarrymq/amqp/delay.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/runtime/calendar_text.h"
#include "tarrymq/runtime/printable.h"
#include "tarrymq/runtime/spaces.h"
#include "tarrymq/runtime/throttled_log.h"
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

/// As in RabbitMQ, an integer always has milliseconds, and what is no time means now.
uint64_t delivery_time_in(const FieldView& field) {
  if (field.type == 'T') return time_of_day_in(field).value_or(0);
  return std::clamp<int64_t>(field_integer(field).value_or(0), 0, kDueTimeMsMax);
}

/// Returns the later of the two times that a message may ask for, or 0. `unreadable` is called if
/// the header that the queue's setting names has no time.
template <class Unreadable>
uint64_t time_of_day_asked(const QueueContext& queue, ByteSpan header, Unreadable unreadable) {
  if (!may_have_due_time(queue, header)) return 0;
  const auto view = PropertiesView::parse(header);
  if (!view) return 0;
  constexpr std::string_view kDeliveryTime = kEncodedDeliveryTime.substr(1);
  uint64_t ms = 0;
  if (has_due_times(queue)) {
    const std::string& name = queue.settings().jobs->job_due_by->header;
    if (const auto field = find_field(view->headers, name)) {
      const auto read = time_of_day_in(*field);
      if (!read) unreadable(*field);
      ms = read.value_or(0);
    }
    if (name == kDeliveryTime || !may_have_delivery_time(queue, header)) return ms;
  }
  const auto field = find_field(view->headers, kDeliveryTime);
  return field ? std::max(ms, delivery_time_in(*field)) : ms;
}

DueTime due_time_at(const QueueContext& queue, uint64_t time_of_day_ms) {
  if (time_of_day_ms == 0) return {};
  const TimeOfDay day = TimeOfDayMeter().read(queue.shard.clock());
  return {day.to_broker_ms(time_of_day_ms), day.ahead_ms};
}

[[gnu::cold]] void report_unreadable(QueueContext& queue, const FieldView& field) {
  constexpr size_t kValueBytesMax = 100;
  const FieldValue value = field_value(field);
  queue.counts.add(Figure::unreadable_due_times);
  queue.figures().set(Figure::unreadable_due_time_ms, queue.now_ms());
  queue.figures().set_unreadable_due_time(
      "'" + printable(value.to_text().substr(0, kValueBytesMax), kValueBytesMax) + "' of type " +
      std::string(value.type_name()));
  thread_local ThrottledLog log("queue");
  log.warn(queue.label(" does not hold a job back, because it cannot read its due time; the "
                       "overview shows the value"),
           queue.identity.vhost);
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
  return due_time_at(queue, time_of_day_asked(queue, header, [](const FieldView&) {}));
}

DueTime due_time_of_arrival(QueueContext& queue, ByteSpan header) {
  const auto report = [&queue](const FieldView& field) { report_unreadable(queue, field); };
  return due_time_at(queue, time_of_day_asked(queue, header, report));
}

}  // namespace tarry
