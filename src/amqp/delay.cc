#include "tarrymq/amqp/delay.h"

#include <cmath>
#include <cstdlib>

#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

constexpr std::string_view kDelayHeader = "x-delay";
constexpr uint64_t kEndOf9999Ms = 253'402'300'799'999;
constexpr double kTwoTo64 = 18446744073709551616.0;

uint64_t as_delay(double ms) {
  if (ms <= 0) return 0;
  ms = std::ceil(ms);
  return ms >= kTwoTo64 ? UINT64_MAX : static_cast<uint64_t>(ms);
}

/// Reads a decimal number with optional white space around it. Anything else gives NaN.
double number_in_text(std::string_view text) {
  text = without_white_space(text);
  // strtod would also accept "inf" and hexadecimal numbers.
  if (text.empty() || text.find_first_not_of("0123456789+-.eE") != text.npos) return std::nan("");
  const std::string number(text);
  char* end = nullptr;
  const double value = std::strtod(number.c_str(), &end);
  return *end == '\0' ? value : std::nan("");
}

}  // namespace

std::optional<double> number_in(const FieldValue& value) {
  double number = std::nan("");
  if (const auto whole = value.integer()) number = static_cast<double>(*whole);
  if (const float* f = std::get_if<float>(&value.value)) number = static_cast<double>(*f);
  if (const double* d = std::get_if<double>(&value.value)) number = *d;
  if (const auto* d = std::get_if<FieldDecimal>(&value.value))
    number = d->unscaled / std::pow(10.0, d->scale);
  if (const auto* text = std::get_if<std::string>(&value.value)) number = number_in_text(*text);
  return std::isnan(number) ? std::nullopt : std::optional(number);
}

Delay delay_in(const FieldValue& value) {
  if (const auto whole = value.integer(); whole && *whole >= 0)
    return {static_cast<uint64_t>(*whole)};
  if (const auto number = number_in(value)) return {as_delay(*number), true, *number < 0};
  const auto* text = std::get_if<std::string>(&value.value);
  const auto ms =
      text ? parse_duration_ms(*text, {.min_ms = 0, .max_ms = kAgeMsMax}) : std::nullopt;
  return {ms.value_or(0), ms.has_value()};
}

Delay delay_of(const PropertiesView& properties) {
  if (!properties.has_delay) return {};
  const auto field = find_field(properties.headers, kDelayHeader);
  return field ? delay_in(field_value(*field)) : Delay{};
}

std::string delay_in_words(const PropertiesView& properties) {
  const auto field = find_field(properties.headers, kDelayHeader);
  if (!field) return "none";
  const FieldValue value = field_value(*field);
  return value_in_words(&value);
}

uint64_t delayed_until(uint64_t now_ms, uint64_t delay_ms) {
  if (now_ms >= kEndOf9999Ms) return now_ms;
  return delay_ms > kEndOf9999Ms - now_ms ? kEndOf9999Ms : now_ms + delay_ms;
}

ReleasedMessage release_from_delay(ByteSpan header, const PropertiesView& properties) {
  ReleasedMessage out;
  auto headers = FieldTable::decode(properties.headers);
  if (!headers) {
    out.header = as_text(header);
    return out;
  }
  for (const char* name : {"CC", "BCC"}) {
    const FieldValue* keys = headers->find(name);
    if (!keys || !keys->array()) continue;
    for (const FieldValue& key : *keys->array()) {
      if (key.text()) out.more_keys.push_back(*key.text());
    }
  }
  hide_blind_keys(*headers);  // A stored message may have it in any place.
  const uint64_t ms = delay_of(properties).ms;
  const int64_t negated =
      ms > static_cast<uint64_t>(INT64_MAX) ? INT64_MIN : -static_cast<int64_t>(ms);
  // A message from the trash has been released before.
  if (ms > 0)
    headers->set(kDelayHeader, negated >= INT32_MIN
                                   ? FieldValue::int32(static_cast<int32_t>(negated))
                                   : FieldValue::int64(negated));
  out.header = with_headers(header, *headers);
  return out;
}

}  // namespace tarry
