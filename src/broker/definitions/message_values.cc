// The JSON of the messages that users hand in, at once or as a schedule.
#include <nlohmann/json.hpp>

#include "broker/wording.h"
#include "tarrymq/amqp/line_ends.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/broker/cron.h"
#include "tarrymq/broker/json_reader.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/broker/management/schedules.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/retry_names.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

using nlohmann::json;

std::optional<std::string> text_property(JsonReader& in, const char* key) {
  const json* value = in.find(key);
  if (!value) return std::nullopt;
  // Many a script means well by a number here.
  if (std::string_view(key) == "expiration" && value->is_number_unsigned()) return value->dump();
  if (!value->is_string()) in.fail("'" + std::string(key) + "' must be a string");
  auto text = text_from_json(*value);
  if (text && text->size() > kNameBytesMax)
    in.fail("property '" + std::string(key) + "' must have at most 255 bytes");
  return text;
}

template <class Number>
std::optional<Number> number_property(JsonReader& in, const char* key) {
  constexpr uint64_t kMax = std::numeric_limits<Number>::max();
  const json* value = in.find(key);
  if (!value) return std::nullopt;
  if (value->is_number_unsigned() && value->get<uint64_t>() <= kMax) return value->get<Number>();
  const int64_t number = integer_from_json(*value).value_or(-1);
  if (!std::in_range<Number>(number))
    in.fail("'" + std::string(key) + "' must be an integer from 0 to " + std::to_string(kMax));
  return static_cast<Number>(number);
}

void read_schedule_content(JsonReader& in, ScheduleSpec& spec) {
  constexpr size_t kBytesMax = 64 << 10;
  const json& properties = in.object("properties");
  if (const auto read = read_properties(properties); !read) in.fail(read.error());
  in.table("properties");  // An export that is nested deeper than this could not be imported.
  // A mistake would otherwise show only at the first turn, which may be months away.
  constexpr std::string_view kKnown[] = {
      "content_type",  "content_encoding", "correlation_id", "reply_to",   "message_id",
      "type",          "user_id",          "app_id",         "cluster_id", "expiration",
      "delivery_mode", "priority",         "timestamp",      "headers"};
  json sent = json::object();
  for (const auto& item : properties.items()) {
    if (std::ranges::count(kKnown, item.key()) == 0)
      in.fail("there is no property '" + item.key() +
              "'; names are spelt like 'content_type', and your own go into 'headers'");
    if (!in.reason() && item.key() != "message_id") sent[item.key()] = item.value();
  }
  spec.properties_json = sent.dump();
  spec.payload = in.text("payload");
  const std::string encoding = in.text("payload_encoding", "string");
  if (auto decoded = decode_payload(spec.payload, encoding); !decoded) in.fail(decoded.error());
  spec.shown_in_base64 = encoding == "base64";
  if (std::max(spec.payload.size(), spec.properties_json.size()) > kBytesMax)
    in.fail("'payload' and 'properties' must each have at most 64 KiB");
  if (in.body().contains("payload_bytes") && !in.body().contains("payload"))
    in.fail("'payload' is missing, because only the owner and administrators are shown it");
}

}  // namespace

Result<void, std::string> decode_payload(std::string& payload, const std::string& encoding) {
  if (encoding == "string") return {};
  if (encoding != "base64") return std::string("'payload_encoding' must be string or base64");
  auto decoded = base64_decode(payload);
  if (!decoded) return std::string("'payload' is not base64");
  payload = std::move(*decoded);
  return {};
}

Result<PropertiesBuilder, std::string> read_properties(const json& properties) {
  if (!properties.is_object() && properties != json::array())
    return {kAsError, "'properties' must be an object"};
  JsonReader in(properties, JsonReader::lenient);
  PropertiesBuilder builder;
  builder.content_type = text_property(in, "content_type");
  builder.content_encoding = text_property(in, "content_encoding");
  builder.correlation_id = text_property(in, "correlation_id");
  builder.reply_to = text_property(in, "reply_to");
  builder.message_id = text_property(in, "message_id");
  builder.type = text_property(in, "type");
  builder.user_id = text_property(in, "user_id");
  builder.app_id = text_property(in, "app_id");
  builder.cluster_id = text_property(in, "cluster_id");
  builder.expiration = text_property(in, "expiration");
  builder.delivery_mode = number_property<uint8_t>(in, "delivery_mode");
  builder.priority = number_property<uint8_t>(in, "priority");
  builder.timestamp = number_property<uint64_t>(in, "timestamp");
  if (in.find("headers")) builder.headers = in.table("headers");
  if (in.reason()) return {kAsError, "properties: " + *in.reason()};
  return builder;
}

ScheduleRequest read_schedule(JsonReader& in) {
  constexpr DurationRule kLateRule{.bare_unit_ms = 1, .min_ms = 1000, .max_ms = kAgeMsMax};
  ScheduleSpec spec;
  spec.cron = in.required_text("cron");
  if (const auto cron = Cron::parse(spec.cron, in.text("time_zone")))
    spec.time_zone = cron->zone_name();
  else
    in.fail(cron.error());
  if (const json* late = in.find("late_max")) {
    spec.late_max_ms = parse_duration_ms(text_from_json(*late).value_or(late->dump()), kLateRule);
    if (!spec.late_max_ms) in.fail("'late_max' must be " + duration_form(kLateRule));
  }
  spec.exchange = without_line_ends(in.text("exchange"));
  if (spec.exchange == "amq.default") spec.exchange.clear();
  spec.routing_key = in.text("routing_key");
  if (spec.exchange.empty() && spec.routing_key.empty())
    in.fail("'routing_key' must name a queue if there is no 'exchange'");
  if (spec.exchange == kRetryExchange) in.fail("a schedule cannot publish to exchange 'amq.retry'");
  if (std::max(spec.exchange.size(), spec.routing_key.size()) > kNameBytesMax)
    in.fail("'exchange' and 'routing_key' must each have at most 255 bytes");
  spec.id_header = in.text("id_header");
  if (spec.id_header.size() > kNameBytesMax) in.fail("'id_header' must have at most 255 bytes");
  read_schedule_content(in, spec);
  return {.spec = std::move(spec), .owner = "", .paused = in.optional_flag("paused")};
}

json to_json(const ScheduleSpec& spec, bool with_content) {
  json out{{"cron", spec.cron},
           {"time_zone", spec.time_zone},
           {"late_max", spec.late_max_ms ? json(*spec.late_max_ms) : json()},
           {"exchange", spec.exchange},
           {"routing_key", spec.routing_key}};
  out["id_header"] = spec.id_header.empty() ? json() : json(spec.id_header);
  if (!with_content) return out;
  out["properties"] = json::parse(spec.properties_json, nullptr, false);
  out["payload"] = spec.shown_in_base64 ? base64_encode(spec.payload) : spec.payload;
  out["payload_encoding"] = spec.shown_in_base64 ? "base64" : "string";
  return out;
}

}  // namespace tarry
