#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/runtime/bytes.h"

namespace tarry {

/// Reads a number of any type, also in a text.
std::optional<double> number_in(const FieldValue& value);

/// What a header such as `x-delay` or `x-retry-delay` asks for.
struct Delay {
  uint64_t ms = 0;  // It is 0 for a value that is negative or cannot be read.
  bool is_readable = true, is_negative = false;
};
inline constexpr std::string_view kDelayForm = "a number of milliseconds or a duration such as 30s";
/// Reads kDelayForm. A fraction is rounded up, and the delay saturates.
Delay delay_in(const FieldValue& value);
/// Reads the header `x-delay` of a message for an x-delayed-message exchange.
Delay delay_of(const PropertiesView& properties);
/// The header's value in words, for the error.
std::string delay_in_words(const PropertiesView& properties);

/// The instant at which it is due: saturates at the end of the year 9999, so that every instant can
/// be shown.
uint64_t delayed_until(uint64_t now_ms, uint64_t delay_ms);

/// A message that leaves the delay: its x-delay is negated (as RabbitMQ's plugin does), so that no
/// exchange delays it again and consumers can see what it was; the BCC header is hidden.
struct ReleasedMessage {
  std::string header;                  // content header payload
  std::vector<std::string> more_keys;  // from CC and BCC
};
ReleasedMessage release_from_delay(ByteSpan header, const PropertiesView& properties);

}  // namespace tarry
