#include "broker/definitions/definitions_entry.h"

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

void EntryReader::fail(std::string reason) {
  if (!error_) error_ = std::move(reason);
}

void EntryReader::adopt_error(const char* key, const EntryReader& inner) {
  if (inner.error_) fail("in '" + std::string(key) + "', " + *inner.error_);
}

bool EntryReader::has(const char* key) const { return entry_.contains(key); }

const json* EntryReader::find(const char* key) {
  known_.emplace_back(key);
  const auto found = entry_.find(key);
  return found == entry_.end() || found->is_null() ? nullptr : &*found;
}

const json* EntryReader::require(const char* key) {
  const json* value = find(key);
  if (!value) fail("'" + std::string(key) + "' is missing");
  return value;
}

template <class T>
std::optional<T> EntryReader::convert(const char* key, std::optional<T> (*conversion)(const json&),
                                      const char* expected) {
  const json* value = find(key);
  if (!value) return std::nullopt;
  auto converted = conversion(*value);
  if (!converted) {
    const bool secret = std::string_view(key).starts_with("password");
    fail("'" + std::string(key) + "' must be " + expected +
         (secret ? "" : ", got " + described_value(*value)));
  }
  return converted;
}

std::optional<std::string> EntryReader::text(const char* key) {
  return convert(key, text_from_json, "a string");
}

std::string EntryReader::required_text(const char* key) {
  return require(key) ? text(key).value_or("") : "";
}

std::string EntryReader::name(const char* key) {
  std::string value = required_text(key);
  if (value.empty()) fail("'" + std::string(key) + "' must not be empty");
  return value;
}

std::optional<bool> EntryReader::flag(const char* key) {
  // In a field that can only be on or off, 1 and 0 are not ambiguous either.
  if (const json* value = find(key)) {
    const auto number = integer_from_json(*value);
    if (number == 0 || number == 1) return number == 1;
  }
  return convert(key, flag_from_json, "true or false");
}

std::optional<int64_t> EntryReader::integer(const char* key) {
  return convert(key, integer_from_json, "an integer");
}

std::optional<std::vector<std::string>> EntryReader::words(const char* key) {
  return convert(key, words_from_json, "a list of strings or a comma-separated string");
}

const json& EntryReader::object(const char* key) {
  static const json kEmpty = json::object();
  const json* value = find(key);
  if (!value || is_blank_json(*value)) return kEmpty;
  if (value->is_object()) return *value;
  fail("'" + std::string(key) + "' must be an object, got " + described_value(*value));
  return kEmpty;
}

FieldTable EntryReader::to_table(const char* key, const json& values) {
  constexpr size_t kBytesMax = 128 << 10;  // as in a request for one object
  auto converted = table_from_json(values);
  if (!converted) {
    fail("in '" + std::string(key) + "', " + converted.error());
  } else if (converted->encode().size() > kBytesMax) {
    fail("'" + std::string(key) + "' must have at most " + std::to_string(kBytesMax) +
         " bytes when encoded as an AMQP table");
  } else {
    return std::move(*converted);
  }
  return {};
}

FieldTable EntryReader::table(const char* key) { return to_table(key, object(key)); }

FieldTable EntryReader::settings(const char* key, std::string_view prefix) {
  json values = object(key);
  convert_settings(values, prefix);
  return to_table(key, values);
}

std::vector<std::string> EntryReader::suspect_fields() const {
  constexpr size_t kSimilarLettersMin = 3;
  const auto is_known = [this](std::string_view key) {
    return std::ranges::find(known_, key) != known_.end();
  };
  std::vector<std::string> sentences;
  for (auto it = entry_.begin(); it != entry_.end(); ++it) {
    const std::string& field = it.key();
    if (is_known(field)) continue;
    std::string_view nearest;
    size_t letters = kSimilarLettersMin - 1;
    for (const std::string_view key : known_) {
      if (common_start(field, key) <= letters || entry_.contains(key)) continue;
      letters = common_start(field, key);
      nearest = key;
    }
    const std::string ignored = "the unknown field '" + field + "' is ignored; ";
    if (!nearest.empty())
      sentences.push_back(ignored + "did you mean '" + std::string(nearest) + "'?");
    else if (field.starts_with("x-") && is_known("arguments"))
      sentences.push_back(ignored + "it belongs in 'arguments'");
  }
  return sentences;
}

}  // namespace tarry
