#pragma once

#include <cstddef>
#include <cstdint>
#include <cstring>
#include <string>
#include <string_view>

#include "tarrymq/runtime/bytes.h"

// A route is the exchange and the routing key of a message, as two AMQP short strings:
//
//   | u8 length | exchange | u8 length | routing key |
//
// basic.publish and basic.deliver carry exactly these bytes, so a route passes from the publisher's
// frame through the stored record to the consumer's frame without being encoded again.

namespace tarry {

/// Both views point into the route.
struct RouteParts {
  std::string_view exchange, routing_key;
};

/// Encodes a route. A name of more than 255 bytes is shortened.
std::string make_route(std::string_view exchange, std::string_view routing_key);

/// Returns two empty names if `route` is malformed.
inline RouteParts split_route(ByteSpan route) {
  if (route.size() < 2) return {};
  const size_t exchange_bytes = std::to_integer<uint8_t>(route[0]);
  if (route.size() < exchange_bytes + 2) return {};
  const size_t key_bytes = std::to_integer<uint8_t>(route[exchange_bytes + 1]);
  if (route.size() != exchange_bytes + key_bytes + 2) return {};
  const std::string_view text = as_text(route);
  return {{text.data() + 1, exchange_bytes}, {text.data() + exchange_bytes + 2, key_bytes}};
}

// The next two functions run for every publish, so they skip the checks of split_route(). The route
// must be well formed.

inline bool route_has_exchange(ByteSpan route, std::string_view exchange) {
  return route.size() > exchange.size() && std::to_integer<size_t>(route[0]) == exchange.size() &&
         std::memcmp(route.data() + 1, exchange.data(), exchange.size()) == 0;
}

/// Returns the routing key if the route names the default exchange, and "" otherwise.
inline std::string_view default_exchange_key(ByteSpan route) {
  constexpr size_t kLengthBytes = 2;
  if (route.size() <= kLengthBytes || route[0] != std::byte{0}) return {};
  return as_text(route.subspan(kLengthBytes));
}

}  // namespace tarry
