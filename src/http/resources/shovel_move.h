#pragma once

#include <optional>
#include <string>
#include <vector>

#include "http/server/message.h"
#include "tarrymq/io/uri.h"

namespace tarry::http {

/// The two queues of the shovel with which RabbitMQ's tools move messages once within a vhost.
struct ShovelMove {
  std::string source, target;
};

/// Returns nothing if the `value` of a parameter asks for more than such a move. The users in its
/// URIs are not looked at, because the move has the rights of the one who asks.
inline std::optional<ShovelMove> move_of_shovel(const Json& value, const std::string& vhost,
                                                const std::vector<uint16_t>& amqp_ports) {
  const auto asks_no_more = [&](const std::string& key, const Json& is) {
    if (key == "src-uri" || key == "dest-uri") {
      const Json& text = is.is_array() && is.size() == 1 ? is[0] : is;
      const auto uri = LinkUri::parse(text.is_string() ? text.get<std::string>() : "");
      return uri && uri->is_here(amqp_ports) && uri->vhost.value_or(vhost) == vhost;
    }
    if (key == "src-queue" || key == "dest-queue") return is.is_string() && is != "";
    if (key == "src-delete-after" || key == "delete-after") return is == "queue-length";
    if (key == "src-protocol" || key == "dest-protocol") return is == "amqp091" || is == "local";
    if (key == "ack-mode") return is == "on-confirm" || is == "on-publish" || is == "no-ack";
    if (key == "add-forward-headers" || key == "dest-add-forward-headers" ||
        key == "dest-add-timestamp-header")
      return is == false;
    // RabbitMQ's page sends this offset for a stream. A move starts at the first message anyway.
    if (key == "src-consumer-args") return is.empty() || is == Json{{"x-stream-offset", "first"}};
    if (key == "src-queue-args" || key == "dest-queue-args" || key == "dest-publish-properties")
      return is.empty();
    return key == "src-prefetch-count" || key == "prefetch-count" || key == "reconnect-delay" ||
           key == "src-predeclared" || key == "dest-predeclared";
  };
  if (!value.contains("src-delete-after") && !value.contains("delete-after")) return std::nullopt;
  for (const char* key : {"src-uri", "src-queue", "dest-uri", "dest-queue"}) {
    if (!value.contains(key)) return std::nullopt;
  }
  for (const auto& item : value.items()) {
    if (!asks_no_more(item.key(), item.value())) return std::nullopt;
  }
  if (value["src-queue"] == value["dest-queue"]) return std::nullopt;
  return ShovelMove{value["src-queue"], value["dest-queue"]};
}

}  // namespace tarry::http
