#include "tarrymq/broker/json_reader.h"

#include <algorithm>
#include <cctype>
#include <nlohmann/json.hpp>

#include "broker/policy/queue_arguments.h"
#include "tarrymq/broker/json_values.h"

namespace tarry {
namespace {

using nlohmann::json;

/// A value that cannot be converted stays as it is, so that the check of the setting refuses it.
void convert_setting(std::string_view key, json& value) {
  const auto rows = queue_arguments();
  const auto row = std::ranges::find(rows, key, &QueueArgument::key);
  const auto convert_if = [&](ArgumentValues::Type type, auto conversion) {
    if (row == rows.end() || row->values.type != type) return;
    if (auto converted = conversion(value)) value = *converted;
  };
  convert_if(ArgumentValues::Type::integer, integer_from_json);
  convert_if(ArgumentValues::Type::boolean, flag_from_json);
  convert_if(ArgumentValues::Type::name, text_from_json);
}

void convert_settings(json& values, std::string_view prefix) {
  for (auto it = values.begin(); it != values.end(); ++it) {
    const std::string_view setting = it.key();
    // This is the only argument without the prefix.
    if (setting == "alternate-exchange") convert_setting(setting, it.value());
    if (setting.starts_with(prefix)) convert_setting(setting.substr(prefix.size()), it.value());
  }
}

/// Many keys of a link exist with "src-", with "dest-" and with neither.
void convert_link_key(std::string_view key, json& value) {
  for (const std::string_view side : {"src-", "dest-"}) {
    if (key.starts_with(side)) key.remove_prefix(side.size());
  }
  const auto is = [key](std::initializer_list<std::string_view> keys) {
    return std::ranges::find(keys, key) != keys.end();
  };
  if (is({"prefetch-count", "reconnect-delay", "delete-after", "delete-after-duration", "timeout",
          "max-hops", "expires", "message-ttl", "delivery_mode", "priority", "timestamp"})) {
    const json number =
        value.is_string() ? json::parse(value.get<std::string>(), nullptr, false) : value;
    if (const auto whole = integer_from_json(number.is_number() ? number : value))
      value = *whole;
    else if (number.is_number())
      value = number;  // Seconds may have a fraction.
  } else if (is({"predeclared", "add-forward-headers", "add-timestamp-header", "keep-user-id",
                 "trust-user-id", "bind-nowait"})) {
    const auto number = integer_from_json(value);
    if (const auto flag = number == 0 || number == 1 ? number == 1 : flag_from_json(value))
      value = *flag;
  } else if (is({"queue", "exchange", "exchange-key", "consumer-name", "consumer-tag", "upstream",
                 "expiration"})) {
    if (const auto text = text_from_json(value)) value = *text;
  } else if (value.is_object() && is({"queue-args"})) {
    convert_settings(value, "x-");
  } else if (value.is_object() && is({"publish-properties"})) {
    value = with_link_types(std::move(value));
  }
}

std::string described_value(const json& value) {
  constexpr size_t kShownBytesMax = 40;
  if (value.is_array()) return "a list";
  if (value.is_object()) return "an object";
  const std::string text = value.dump();
  return text.size() <= kShownBytesMax ? text : "a long string";
}

size_t common_start(std::string_view a, std::string_view b) {
  const auto same_letter = [](unsigned char x, unsigned char y) {
    return std::tolower(x) == std::tolower(y) || (std::ispunct(x) && std::ispunct(y));
  };
  return static_cast<size_t>(std::ranges::mismatch(a, b, same_letter).in1 - a.begin());
}

}  // namespace

json with_link_types(json value) {
  for (auto it = value.begin(); value.is_structured() && it != value.end(); ++it) {
    if (value.is_object())
      convert_link_key(it.key(), it.value());
    else
      *it = with_link_types(std::move(*it));
  }
  return value;
}

bool is_blank_json(const json& value) {
  return value.is_string() ? value.get_ref<const std::string&>().empty() : value.empty();
}

void JsonReader::fail(std::string reason) {
  if (!reason_) reason_ = std::move(reason);
}

void JsonReader::adopt_failure(const char* key, const JsonReader& inner) {
  if (inner.reason_) fail("in '" + std::string(key) + "', " + *inner.reason_);
}

/// An import's report has to show which value it means.
void JsonReader::refuse(const char* key, const std::string& expected, const json& value) {
  const bool shows_value = is_lenient() && !std::string_view(key).starts_with("password");
  fail("'" + std::string(key) + "' must be " + expected +
       (shows_value ? ", got " + described_value(value) : ""));
}

bool JsonReader::knows(std::string_view key) const { return std::ranges::count(known_, key) > 0; }

const json* JsonReader::find(const char* key) const {
  known_.emplace_back(key);
  const auto found = body_.find(key);
  return found == body_.end() || found->is_null() ? nullptr : &*found;
}

const json* JsonReader::require(const char* key) {
  const json* value = find(key);
  if (!value) fail("'" + std::string(key) + "' is missing");
  return value;
}

std::optional<std::string> JsonReader::optional_text(const char* key) {
  const json* value = find(key);
  if (!value) return std::nullopt;
  auto text = is_lenient() || value->is_string() ? text_from_json(*value) : std::nullopt;
  if (!text) refuse(key, "a string", *value);
  return text;
}

std::string JsonReader::text(const char* key, std::string fallback) {
  return optional_text(key).value_or(std::move(fallback));
}

std::string JsonReader::required_text(const char* key) { return require(key) ? text(key) : ""; }

std::string JsonReader::name(const char* key) {
  std::string value = required_text(key);
  if (value.empty()) fail("'" + std::string(key) + "' must not be empty");
  return value;
}

std::optional<bool> JsonReader::optional_flag(const char* key) {
  const json* value = find(key);
  if (!value) return std::nullopt;
  // In a field that can only be on or off, 1 and 0 are not ambiguous either.
  const auto number = is_lenient() ? integer_from_json(*value) : std::nullopt;
  if (number == 0 || number == 1) return number == 1;
  const auto flag = flag_from_json(*value);
  if (!flag) refuse(key, "true or false", *value);
  return flag;
}

int64_t JsonReader::integer(const char* key, int64_t fallback, int64_t min, int64_t max) {
  const json* value = find(key);
  if (!value) return fallback;
  const auto number = integer_from_json(*value);
  if (number && *number >= min && *number <= max) return *number;
  const std::string range = " from " + std::to_string(min) + " to " + std::to_string(max);
  refuse(key, "an integer" + (min == INT64_MIN && max == INT64_MAX ? "" : range), *value);
  return fallback;
}

std::optional<std::vector<std::string>> JsonReader::optional_words(const char* key) {
  const json* value = find(key);
  if (!value) return std::nullopt;
  auto words = words_from_json(*value);
  if (!words) refuse(key, "a list of strings or a comma-separated string", *value);
  return words;
}

std::vector<std::string> JsonReader::words(const char* key) {
  return optional_words(key).value_or(std::vector<std::string>());
}

const json& JsonReader::object(const char* key) {
  static const json kEmpty = json::object();
  const json* value = find(key);
  // PHP writes an empty object as a list.
  if (!value || (is_blank_json(*value) && (is_lenient() || value->is_array()))) return kEmpty;
  if (value->is_object()) return *value;
  refuse(key, "an object", *value);
  return kEmpty;
}

FieldTable JsonReader::to_table(const char* key, const json& values) {
  auto converted = table_from_json(values);
  if (!converted) {
    fail("in '" + std::string(key) + "', " + converted.error());
  } else if (converted->encode().size() > kArgumentBytesMax) {
    fail("'" + std::string(key) + "' must have at most " + std::to_string(kArgumentBytesMax) +
         " bytes when encoded as an AMQP table");
  } else {
    return std::move(*converted);
  }
  return {};
}

FieldTable JsonReader::table(const char* key) { return to_table(key, object(key)); }

FieldTable JsonReader::settings(const char* key, std::string_view prefix) {
  if (!is_lenient()) return table(key);
  json values = object(key);
  convert_settings(values, prefix);
  return to_table(key, values);
}

std::vector<std::string> JsonReader::notes() const {
  constexpr size_t kSimilarLettersMin = 3;
  std::vector<std::string> sentences = notes_;
  for (auto it = body_.begin(); it != body_.end(); ++it) {
    const std::string& field = it.key();
    if (knows(field)) continue;
    std::string_view nearest;
    size_t letters = kSimilarLettersMin - 1;
    for (const std::string_view key : known_) {
      if (common_start(field, key) <= letters || body_.contains(key)) continue;
      letters = common_start(field, key);
      nearest = key;
    }
    const std::string ignored = "the unknown field '" + field + "' is ignored; ";
    if (!nearest.empty())
      sentences.push_back(ignored + "did you mean '" + std::string(nearest) + "'?");
    else if (field.starts_with("x-") && knows("arguments"))
      sentences.push_back(ignored + "it belongs in 'arguments'");
  }
  return sentences;
}

}  // namespace tarry
