#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/queue/dead_letter_sink.h"

namespace tarry {

/// Describes a message that dies (retry-spec section 6). All texts and spans are borrowed.
struct Death {
  std::string_view queue;  // the queue in which it dies
  DeathReason reason{};
  uint64_t time_s = 0;  // from the system clock
  ByteSpan route;       // exchange and routing key as short strings, as the record has them
  ByteSpan header;      // content header payload
  uint8_t hops = 0;     // dead-letter stages since a client published it
  std::optional<std::string_view> new_routing_key;
  uint64_t delivery_count = 0;  // the count that its last delivery carried, or 0
  std::string_view last_error;  // the error text that a consumer gave (retry-spec 35), or ""
  std::string_view attempts{};  // its encoded history in this queue, or ""
};

/// The message as it goes to the dead-letter exchange.
struct Rewritten {
  std::string header;
  std::vector<std::string> routing_keys;  // the first is the message's; more are from CC and BCC
  std::vector<std::string> cycle_queues;  // entering one would close an automatic cycle
  uint8_t hops = 0;
  std::optional<uint8_t> priority{};
  bool has_delivery_count = false;
};

/// Rewrites x-death and the related headers (retry-spec 30), and finds the queues that the cycle
/// rule forbids (retry-spec 31). It has no side effects.
Rewritten rewrite_dead_letter(const Death& death);

/// Returns true if a consumer caused such a death. A cycle with one is not automatic.
bool is_consumers_doing(std::string_view reason);

}  // namespace tarry
