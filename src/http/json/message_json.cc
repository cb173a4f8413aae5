#include "http/json/message_json.h"

#include "tarrymq/amqp/properties.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry::http {

Json properties_json(std::string_view header) {
  Json out = Json::object();
  const auto view = PropertiesView::parse(as_bytes(header));
  if (!view) return out;  // what is stored was checked at publish; show the message all the same
  const auto put = [&](const char* key, const std::optional<std::string_view>& value) {
    if (value) out[key] = *value;
  };
  put("content_type", view->content_type);
  put("content_encoding", view->content_encoding);
  put("correlation_id", view->correlation_id);
  put("reply_to", view->reply_to);
  put("expiration", view->expiration);
  put("message_id", view->message_id);
  put("type", view->type);
  put("user_id", view->user_id);
  put("app_id", view->app_id);
  put("cluster_id", view->cluster_id);
  if (view->timestamp) out["timestamp"] = *view->timestamp;
  if (view->flags & property_flag::delivery_mode) out["delivery_mode"] = view->delivery_mode;
  if (view->priority) out["priority"] = *view->priority;
  if (view->flags & property_flag::headers) {
    if (const auto table = FieldTable::decode(view->headers)) out["headers"] = to_json(*table);
  }
  return out;
}

ShownMessage shown_message(GotMessage message, bool base64, std::optional<uint64_t> truncate) {
  const uint64_t bytes = message.body.size() + message.omitted_bytes;
  if (truncate && message.body.size() > *truncate) message.body.resize(*truncate);
  const bool as_text = !base64 && is_utf8(message.body);
  Json out;
  out["payload_bytes"] = bytes;
  out["redelivered"] = message.redelivered;
  out["exchange"] = std::move(message.exchange);
  out["routing_key"] = std::move(message.routing_key);
  out["message_count"] = message.message_count;
  out["properties"] = properties_json(message.header);
  out["payload_encoding"] = as_text ? "string" : "base64";
  return {std::move(out), std::move(message.body), as_text};
}

ShownMessage shown_stored(WaitingMessage& message, bool base64) {
  if (!base64 && message.body.size() < message.body_bytes) drop_cut_character(message.body);
  GotMessage got;
  got.exchange = message.exchange;
  got.routing_key = message.routing_key;
  got.header = std::move(message.header);
  got.body = std::move(message.body);
  ShownMessage shown = shown_message(std::move(got), base64, std::nullopt);
  Json& out = shown.fields;
  out.erase("redelivered");
  out.erase("message_count");
  out["payload_bytes"] = message.body_bytes;
  out["task"] = text_or_null(message.task);
  out["last_error"] = text_or_null(message.last_error);
  return shown;
}

ShownMessage shown_waiting(WaitingMessage& message, TimeOfDay day) {
  ShownMessage shown = shown_stored(message, false);
  Json& out = shown.fields;
  out["id"] = message.id;
  out["due_at"] = message.halted ? Json() : Json(day.from_broker_ms(message.due_ms));
  out["halted"] = message.halted;
  out["planned"] = message.planned;
  out["expires"] = message.expires;
  out["rejected_at"] = message.planned ? Json() : Json(day.from_broker_ms(message.rejected_ms));
  out["attempt"] = message.delivery_count;  // the how many-th retry it waits for
  out["delivery_count"] = message.delivery_count;
  return shown;
}

void drop_cut_character(std::string& text) {
  size_t at = text.size();
  for (size_t back = 0; back < 4 && at > 0; ++back) {
    const auto byte = static_cast<unsigned char>(text[--at]);
    if ((byte & 0xC0) == 0x80) continue;
    const size_t length = byte >= 0xF0 ? 4 : byte >= 0xE0 ? 3 : byte >= 0xC0 ? 2 : 1;
    if (at + length > text.size()) text.resize(at);
    return;
  }
}

BodyWriter messages_writer(size_t count, std::function<ShownMessage(size_t)> show, std::string end,
                           char between) {
  // JSON may take six times as much. Base64 needs a multiple of three.
  constexpr size_t kPayloadBytesPerStep = 24 << 10;
  return [count, between, show = std::move(show), end = std::move(end), next = size_t{0},
          at = size_t{0}, message = std::optional<ShownMessage>()](std::string& text) mutable {
    for (const size_t full = text.size() + kPieceBytes / 8; text.size() < full;) {
      if (!message && next == count) {
        text += end;
        return false;
      }
      if (!message) {
        if (next > 0) text += between;
        message = show(next++);
        at = 0;
        JsonWriter(text).value(std::exchange(message->fields, Json()));
        text.back() = ',';
        text += R"("payload":")";
      }
      std::string part = message->payload.substr(at, kPayloadBytesPerStep);
      if (message->as_text) drop_cut_character(part);
      at += part.size();
      const std::string quoted = json_text(message->as_text ? part : base64_encode(part));
      text.append(quoted, 1, quoted.size() - 2);
      if (at < message->payload.size()) continue;
      text += "\"}";
      message.reset();
    }
    return true;
  };
}

}  // namespace tarry::http
