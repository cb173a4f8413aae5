#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "tarrymq/amqp/properties.h"
#include "tarrymq/amqp/route.h"
#include "tarrymq/queue/queue_requests.h"
#include "tarrymq/runtime/retry_names.h"

namespace tarry {

class Channel;
class ConnectionImpl;
struct UnackedRun;

/// True if a publish with this route settles a delivery (retry-spec 35).
inline bool is_own_word_route(ByteSpan route) { return route_has_exchange(route, kRetryExchange); }

/// What the headers of a publish to amq.retry ask for.
struct WordHeaders {
  OwnWord word;
  uint32_t extension_ms = 0;  // If it is set, the publish settles nothing.
  bool done = false;          // It is an acknowledgement.
};

/// Carries out a channel's publishes to amq.retry that name a delivery (retry-spec 35 and 57). They
/// need no right, because they reach only what the connection holds. It lives for one call.
class OwnWords {
 public:
  explicit OwnWords(Channel& channel);
  void take(std::string_view routing_key, const PropertiesView& view);

 private:
  void check_message_id(const UnackedRun& one, std::string_view id, WordHeaders headers);
  /// `holder` is the channel of the delivery.
  void carry_out(Channel& holder, uint64_t tag, WordHeaders headers);
  void acknowledge(Channel& holder, const UnackedRun& run, uint64_t tag);
  void reject(Channel& holder, uint64_t tag, OwnWord word);
  void ignore(std::string_view why);
  void answer(bool refused);

  Channel& channel_;
  ConnectionImpl& connection_;
};

}  // namespace tarry
