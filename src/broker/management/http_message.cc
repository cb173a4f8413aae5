#include "broker/management/http_message.h"

#include "broker/wording.h"
#include "tarrymq/amqp/spec_0_9_1.h"
#include "tarrymq/runtime/limit_hits.h"
#include "tarrymq/session/publish_checks.h"
#include "tarrymq/storage/store.h"

namespace tarry {

Result<CheckedMessage, PeerError> check_http_message(const BrokerOptions& options, VhostFace& vhost,
                                                     const Login& login,
                                                     const HttpMessage& message) {
  auto view = PropertiesView::parse(as_bytes(message.header));
  if (!view) return bad_request("properties: " + view.error());
  if (message.body.size() > options.max_message_bytes) {
    count_limit_hit(Limit::message_bytes);
    return bad_request("message size " + std::to_string(message.body.size()) +
                       " is larger than configured max size " +
                       std::to_string(options.max_message_bytes));
  }
  // A frame cannot be split: a larger one would end the connection of whoever consumes it.
  if (message.header.size() + kFrameOverheadBytes > options.frame_max) {
    return bad_request("properties of " + std::to_string(message.header.size()) +
                       " bytes do not fit into a frame (frame_max is " +
                       std::to_string(options.frame_max) + ")");
  }
  uint32_t ttl_ms = kNoTtl;
  if (auto checked = check_user_and_expiration(*view, login, vhost, ttl_ms); !checked)
    return bad_request(checked.error().text);
  auto visible = check_sender_keys(*view, as_bytes(message.header));
  if (!visible) return visible.error();
  if (auto right = vhost.may_publish(login, message.exchange, message.routing_key); !right)
    return right.error();
  return CheckedMessage{*view, std::move(*visible), ttl_ms};
}

std::optional<PeerError> publish_alarm(const Core& core) {
  const auto refused = [](uint16_t code, const std::string& alarm) {
    return PeerError::soft(code, "the message was refused because of the " + alarm);
  };
  const bool disk_refuses = core.store.refuses_appends();
  if (disk_refuses || core.store.disk_alarm())
    return refused(disk_refuses ? 506 : 507, "disk alarm: " + core.store.disk_alarm_reason());
  for (const std::string& alarm : core.connections.alarms()) {
    if (alarm == "memory")
      return refused(507, "memory alarm: the broker has reached memory_limit_bytes");
  }
  return std::nullopt;
}

}  // namespace tarry
