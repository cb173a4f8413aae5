#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "broker/moves/desk.h"
#include "broker/vhost/vhost_face.h"
#include "tarrymq/amqp/properties.h"

namespace tarry {

/// A message that a user hands in over HTTP. It borrows its parts.
struct HttpMessage {
  std::string_view exchange, routing_key, header, body;
};

struct CheckedMessage {
  PropertiesView view;         // It borrows the header that was handed in.
  std::string stored_header;   // with BCC hidden
  uint32_t ttl_ms = kNoTtl;
};

/// Makes the checks that a session makes of a publish: the user's rights for the exchange and the
/// routing key, the sizes and the properties. Any thread may call it.
Result<CheckedMessage, PeerError> check_http_message(const BrokerOptions& options, VhostFace& vhost,
                                                     const Login& login,
                                                     const HttpMessage& message);

struct RoutedPublish {
  VhostFace vhost;
  HttpMessage message;
  CheckedMessage checked;
  Routed routed;
  std::vector<std::shared_ptr<QueueHandle>> targets;
  std::optional<std::vector<std::string>> origins;  // for the note, if it needs one
};

/// Makes those checks and finds the queues, but changes nothing. Any thread may call it.
Result<RoutedPublish, PeerError> route_http_message(const BrokerOptions& options, VhostFace vhost,
                                                    const Login& login, const HttpMessage& message);
/// Only the first shard may call it.
void send_http_message(Core& core, RoutedPublish way,
                       const std::function<void(PublishOutcome)>& done);

/// Tells why the management interface takes no new messages now. An AMQP publisher waits for the
/// end of an alarm, but a waiting request would hold its message in memory, so it is refused.
std::optional<PeerError> publish_alarm(const Core& core);

}  // namespace tarry
