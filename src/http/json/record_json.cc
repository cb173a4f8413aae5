#include "http/json/record_json.h"

#include <fmt/core.h>

#include <charconv>

#include "http/json/message_json.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry::http {
namespace {

using RecordKind = MessageRecord::Kind;

bool has_died(MessageState state) {
  return state == MessageState::dead || state == MessageState::dropped ||
         state == MessageState::discarded;
}

/// Programs that edit JSON round large numbers, so these are texts.
uint64_t read_hex(JsonReader& in, const char* key) {
  const std::string text = in.text(key, "0");
  uint64_t number = 0;
  const auto read = std::from_chars(text.data(), text.data() + text.size(), number, 16);
  if (read.ec != std::errc() || read.ptr != text.data() + text.size())
    in.fail("'" + std::string(key) + "' must be as the export has written it");
  return number;
}

template <class Number>
Number read_count(JsonReader& in, const char* key, uint64_t fallback = 0) {
  constexpr auto kMax = std::min<uint64_t>(std::numeric_limits<Number>::max(), INT64_MAX);
  return static_cast<Number>(in.integer(key, static_cast<int64_t>(fallback), 0, kMax));
}

/// Returns true if the line has what an export writes for this value.
bool is_unedited(const Json& exact, const Json& given) {
  return exact == given || Json::parse(json_text(exact), nullptr, false) == given;
}

/// Gives the properties that nobody has edited their exact values and types.
void keep_exact(PropertiesBuilder& properties, const Json& given, const PropertiesView& exact) {
  const auto keep_bytes = [&](const char* key, std::optional<std::string_view> bytes, auto& own) {
    if (bytes && own && is_unedited(*bytes, given[key])) own = std::string(*bytes);
  };
  keep_bytes("message_id", exact.message_id, properties.message_id);
  keep_bytes("correlation_id", exact.correlation_id, properties.correlation_id);
  if (!properties.headers) return;
  TableReader fields(exact.headers);
  for (FieldView field; fields.next(field);) {
    const auto edited = given["headers"].find(field.name);
    FieldValue value = field_value(field);
    if (edited != given["headers"].end() && is_unedited(to_json(value), *edited))
      properties.headers->set(field.name, std::move(value));
  }
}

std::string read_header(JsonReader& in, JsonReader& record, uint64_t body_bytes) {
  const Json& given = in.object("properties");
  auto bytes = base64_decode(record.text("properties"));
  const auto exact = PropertiesView::parse(bytes ? as_bytes(*bytes) : ByteSpan());
  if (!exact && record.has("properties"))
    record.fail("'properties' must be as the export has written it");
  if (exact && is_unedited(properties_json(*bytes), given)) return std::move(*bytes);
  auto properties = read_properties(given);
  if (!properties) {
    in.fail(properties.error());
    return {};
  }
  if (exact) keep_exact(*properties, given, *exact);
  return properties->build(body_bytes);
}

void read_body(JsonReader& in, JsonReader& exact, ImportedMessage& message) {
  message.body = in.required_text("payload");
  if (auto decoded = decode_payload(message.body, in.text("payload_encoding", "string")); !decoded)
    in.fail(decoded.error());
  // A list has no record, and shows only the start of a payload.
  if (exact.flag("cut", !in.has("record") &&
                            read_count<uint64_t>(in, "payload_bytes") > message.body.size()))
    in.fail("the payload is shorter than 'payload_bytes'; export_messages writes all of it");
}

void read_state(JsonReader& in, ImportedMessage& message) {
  const std::string name = in.required_text("state");
  size_t state = 0;
  constexpr auto kLast = static_cast<size_t>(MessageState::discarded);
  while (state <= kLast && name != message_state_name(static_cast<MessageState>(state))) ++state;
  if (state > kLast)
    return in.fail("'state' must be ready, waiting, planned, dead, dropped or discarded");
  message.state = static_cast<MessageState>(state);
  message.is_duplicate = in.text("reason") == "duplicate";
  message.record.kind = message.state == MessageState::planned   ? RecordKind::planned
                        : message.state != MessageState::waiting ? RecordKind::ready
                        : in.flag("halted", false)               ? RecordKind::halted
                                                                 : RecordKind::waiting;
}

std::vector<Attempt> read_attempts(JsonReader& in) {
  std::vector<Attempt> attempts;
  const Json* list = in.find("attempts");
  if (!list) return attempts;
  if (!list->is_array()) in.fail("'attempts' must be a list");
  for (const Json& object : *list) {
    JsonReader one(object);
    attempts.push_back({read_count<uint32_t>(one, "attempt"), read_count<uint64_t>(one, "time"),
                        one.text("kind"), one.text("consumer"), one.text("error")});
    in.adopt_failure("attempts", one);
  }
  return attempts;
}

void read_record(JsonReader& in, JsonReader& exact, ImportedMessage& message) {
  MessageRecord& record = message.record;
  const bool is_letter = has_died(message.state);
  if (const auto id = MessageId::parse(in.required_text("id")))
    record.source = *id;
  else
    in.fail(
        "'id' must be as the export has written it, because it keeps the message from doubling");
  record.published_ms = read_count<uint64_t>(in, "published_at");
  record.series = read_hex(exact, "series");
  if (record.series == 0) {
    // Two brokers hardly ever have one place at one time.
    constexpr uint64_t kHourMs = 3'600'000;
    MessageId segment = record.source;
    segment.ordinal = 0;
    record.series = stable_hash(segment.text() + std::to_string(record.published_ms / kHourMs));
  }
  record.birthmark = read_hex(exact, "birthmark");
  record.hops = read_count<uint8_t>(exact, "hops", is_letter && in.text("reason") != "error_queue");
  record.counter =
      read_count<uint32_t>(exact, "count", is_letter ? 0 : read_count<uint32_t>(in, "attempt"));
  record.spared = read_count<uint32_t>(exact, "spared");
  if (record.waits()) record.failed_ms = read_count<uint64_t>(in, "failed_at");
  if (record.waits() && record.kind != RecordKind::halted && in.require("due_at"))
    record.due_ms = read_count<uint64_t>(exact, "due_at", read_count<uint64_t>(in, "due_at"));
  // A letter has these in its headers.
  if (is_letter) return;
  record.error = in.text("last_error");
  record.history =
      history_of(read_attempts(in), in.flag("snoozed", false), as_bytes(message.header));
}

}  // namespace

Json record_json(const FoundMessage& message) {
  const MessageRecord& record = message.record;
  Json out{{"series", fmt::format("{:x}", record.series)},
           {"properties", base64_encode(message.header)},
           {"hops", record.hops}};
  if (record.birthmark != 0) out["birthmark"] = fmt::format("{:x}", record.birthmark);
  if (record.counter != (has_died(message.state) ? 0 : message.delivery_count))
    out["count"] = record.counter;
  if (message.body.size() < message.body_bytes) out["cut"] = true;
  if (record.spared != 0) out["spared"] = record.spared;
  if (message.expires) out["due_at"] = record.due_ms;  // The other one is its expiry.
  return out;
}

Result<ImportedMessage, std::string> read_exported(std::string_view line, uint64_t label) {
  Request request;
  request.body = line;
  const auto object = body_object(request);
  if (!object && (!is_utf8(line) || line.contains('\0')))
    return {kAsError, "it is not in UTF-8; save the file in that encoding"};
  if (!object && line.starts_with('{'))
    return {kAsError, "it is no JSON object; it may be cut off, or lack a quote or a comma"};
  if (!object) return {kAsError, "it is no JSON object; only the format jsonl can be imported"};
  JsonReader in(*object), exact(in.object("record"));
  ImportedMessage message;
  message.record.label = label;
  message.queue = in.text(in.has("stored_in") ? "stored_in" : "queue");
  message.exchange = in.text("exchange");
  message.routing_key = in.text("routing_key");
  if (std::max(message.exchange.size(), message.routing_key.size()) > UINT8_MAX)
    in.fail("'exchange' and 'routing_key' must have at most 255 bytes");
  read_state(in, message);
  read_body(in, exact, message);
  message.header = read_header(in, exact, message.body.size());
  read_record(in, exact, message);
  in.adopt_failure("record", exact);
  if (in.reason()) return {kAsError, *in.reason()};
  return message;
}

}  // namespace tarry::http
