#include "broker/management/http_message.h"

#include "broker/wording.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/route.h"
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
  auto stored = check_sender_keys(*view, as_bytes(message.header));
  if (!stored) return stored.error();
  if (auto right = vhost.may_publish(login, message.exchange, message.routing_key); !right)
    return right.error();
  return CheckedMessage{*view, std::move(*stored), ttl_ms};
}

Result<RoutedPublish, PeerError> route_http_message(const BrokerOptions& options, VhostFace vhost,
                                                    const Login& login,
                                                    const HttpMessage& message) {
  auto checked = check_http_message(options, vhost, login, message);
  if (!checked) return checked.error();
  std::vector<std::shared_ptr<QueueHandle>> targets;
  auto routed = vhost.route(login, message.exchange, message.routing_key, &checked->view, targets);
  if (!routed) return routed.error();
  std::optional<std::vector<std::string>> origins;
  if (const PropertiesView& view = checked->view; view.has_death || view.has_fault) {
    const std::string route = make_route(message.exchange, message.routing_key);
    origins = vhost.usable_origins(login, as_bytes(route), view, targets);
  }
  return RoutedPublish{vhost,
                       message,
                       std::move(*checked),
                       std::move(*routed),
                       std::move(targets),
                       std::move(origins)};
}

void send_http_message(Core& core, RoutedPublish way,
                       const std::function<void(PublishOutcome)>& done) {
  const PropertiesView& view = way.checked.view;
  const std::string exchange(way.message.exchange);
  std::string noted;
  if (way.routed.deduplicates && !way.targets.empty() &&
      way.vhost.seen_before(exchange, view, noted))
    return done(PublishOutcome::refused);
  if (way.routed.figures) way.routed.figures->add(1, way.targets.size());
  const std::string route = make_route(exchange, way.message.routing_key);
  std::string& header = way.checked.stored_header;
  if (way.origins) header = with_origin_note(as_bytes(header), *way.origins);
  PublishRequest request;
  request.ttl_ms = way.checked.ttl_ms;
  request.route = as_bytes(route);
  request.header = as_bytes(header);
  request.body = as_bytes(way.message.body);
  request.persistent = view.delivery_mode == 2 || way.routed.held_to_be_stored;
  request.priority = view.priority;
  request.has_delivery_count = view.has_delivery_count;
  request.has_fault = view.has_fault;
  core.desks[0]->publish(request, way.targets,
                         [=, vhost = way.vhost](PublishOutcome outcome) mutable {
                           // The next attempt is no duplicate.
                           if (outcome != PublishOutcome::stored && !noted.empty())
                             vhost.forget_seen(exchange, noted);
                           done(outcome);
                         });
}

std::optional<PeerError> publish_alarm(const Core& core) {
  const auto refused = [](uint16_t code, const std::string& alarm) {
    return PeerError::soft(code, "the message was refused because of the " + alarm);
  };
  const bool disk_refuses = core.store.refuses_appends();
  if (disk_refuses || core.store.disk_alarm())
    return refused(disk_refuses ? 506 : 507, "disk alarm: " + core.store.disk_alarm_reason());
  if (std::ranges::count(core.connections.alarms(), "memory") > 0)
    return refused(507, "memory alarm: the broker has reached memory_limit_bytes");
  return std::nullopt;
}

}  // namespace tarry
