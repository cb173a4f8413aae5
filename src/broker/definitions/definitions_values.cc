#include <strings.h>

#include <cmath>
#include <nlohmann/json.hpp>

#include "tarrymq/broker/alert_settings.h"
#include "tarrymq/broker/json_values.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/text.h"
#include "tarrymq/runtime/whole_number.h"

namespace tarry {
namespace {

using nlohmann::json;

json decimal_json(const FieldDecimal& d) {
  return static_cast<double>(d.unscaled) / std::pow(10.0, d.scale);
}

/// Ignores the names that none of `keys` has.
Result<FieldTable, std::string> settings_among(SettingKeys keys, const json& object) {
  FieldTable given;
  for (const auto& [name, value] : object.items()) {
    if (value.is_null() || !find_setting(keys, name)) continue;
    auto field = value_from_json(value);
    if (!field) return name + ": " + field.error();
    given.set(name, field->type == 'L' ? FieldValue::int64(INT64_MAX) : std::move(*field));
  }
  auto values = read_settings(keys, given, &SettingKey::name);
  if (!values) return values.error().argument + ": " + values.error().text;
  return std::move(*values);
}

Result<FieldTable, std::string> settings_from_json(SettingKeys keys, const json& object) {
  if (!object.is_object()) return std::string("expected an object");
  for (const auto& item : object.items()) {
    if (!find_setting(keys, item.key()))
      return "unknown key '" + item.key() + "': expected " + setting_names(keys);
  }
  return settings_among(keys, object);
}

}  // namespace

json to_json(const FieldTable& table) {
  json out = json::object();
  // If a name repeats, the first entry wins, as it does in FieldTable::find.
  for (const auto& [name, value] : table.entries) out.emplace(name, to_json(value));
  return out;
}

json to_json(const FieldValue& value) {
  if (value.type == 'T') return static_cast<uint64_t>(std::get<int64_t>(value.value));
  struct Visitor {
    json operator()(std::monostate) const { return nullptr; }
    json operator()(bool v) const { return v; }
    json operator()(int64_t v) const { return v; }
    json operator()(float v) const { return v; }
    json operator()(double v) const { return v; }
    json operator()(const FieldDecimal& v) const { return decimal_json(v); }
    json operator()(const std::string& v) const { return v; }
    json operator()(const FieldArray& v) const {
      json out = json::array();
      for (const FieldValue& element : v) out.push_back(to_json(element));
      return out;
    }
    json operator()(const FieldTable& v) const { return to_json(v); }
  };
  return std::visit(Visitor{}, value.value);
}

Result<FieldValue, std::string> value_from_json(const json& value) {
  switch (value.type()) {
    case json::value_t::null:
      return FieldValue{};
    case json::value_t::boolean:
      return FieldValue::boolean(value.get<bool>());
    case json::value_t::number_unsigned:
      // No field type holds such a number. An identifier keeps its bits, and so stays distinct.
      if (value.get<uint64_t>() > INT64_MAX)
        return FieldValue{'L', static_cast<int64_t>(value.get<uint64_t>())};
      [[fallthrough]];
    case json::value_t::number_integer: {
      auto number = value.get<int64_t>();
      if (number < INT32_MIN || number > INT32_MAX) return FieldValue::int64(number);
      return FieldValue::int32(static_cast<int32_t>(number));
    }
    case json::value_t::number_float:
      return FieldValue{'d', value.get<double>()};
    case json::value_t::string:
      return FieldValue::text(value.get<std::string>());
    case json::value_t::array: {
      FieldArray out;
      for (const json& element : value) {
        auto converted = value_from_json(element);
        if (!converted) return converted;
        out.push_back(std::move(*converted));
      }
      return FieldValue::array(std::move(out));
    }
    case json::value_t::object: {
      auto table = table_from_json(value);
      if (!table) return table.error();
      return FieldValue::table(std::move(*table));
    }
    default:
      return std::string("a value has a type that is not allowed in arguments");
  }
}

Result<FieldTable, std::string> table_from_json(const json& object) {
  FieldTable out;
  // An empty list is what some clients write for no arguments.
  if (object.is_null() || (object.is_array() && object.empty())) return out;
  if (!object.is_object()) return std::string("expected an object");
  for (const auto& [name, value] : object.items()) {
    if (name.size() > 255) return "the name '" + name + "' is longer than 255 bytes";
    auto converted = value_from_json(value);
    if (!converted) return name + ": " + converted.error();
    out.entries.emplace_back(name, std::move(*converted));  // An object's names are distinct.
  }
  saturate_amounts(out);
  return out;
}

void write_tree(JsonWriter& out, const json& value) {
  switch (value.type()) {
    case json::value_t::object:
      return out.object([&] { put_fields(out, value); });
    case json::value_t::array:
      return out.value(value.get_ref<const json::array_t&>());
    case json::value_t::string:
      return out.value(value.get_ref<const std::string&>());
    case json::value_t::boolean:
      return out.value(value.get_ref<const bool&>());
    case json::value_t::number_integer:
      return out.value(value.get_ref<const int64_t&>());
    case json::value_t::number_unsigned:
      return out.value(value.get_ref<const uint64_t&>());
    case json::value_t::number_float:
      return out.value(value.get_ref<const double&>());
    default:
      return out.value(nullptr);
  }
}

void write_json(JsonWriter& out, const FieldTable& table) {
  table.empty() ? out.object([] {}) : write_tree(out, to_json(table));
}

void put_fields(JsonWriter& out, const json& object) {
  for (const auto& [name, value] : object.get_ref<const json::object_t&>()) out.put(name, value);
}

std::string json_text(const json& value) {
  std::string text;
  JsonWriter(text).value(value);
  return text;
}

json text_or_null(const std::string& text) { return text.empty() ? json() : json(text); }

json to_json(const RetryOverride& changes) { return to_json(retry_values_of(changes)); }

Result<void, std::string> read_rule_settings(const json& object, RetryRuleInfo& rule) {
  const auto retry = settings_among(kRetryRows, object), flow = settings_among(kFlowRows, object);
  if (!retry || !flow) return (retry ? flow : retry).error();
  rule.settings = retry_override_of(*retry);
  rule.flow = *flow;
  return {};
}

std::string setting_names(SettingKeys keys) {
  std::string names = keys[0].name;
  for (const SettingKey& key : keys.subspan(1))
    names.append(&key == &keys.back() ? " or " : ", ").append(key.name);
  return names;
}

Result<RetryOverride, std::string> retry_override_from_json(const json& object) {
  const auto values = settings_from_json(kRetryRows, object);
  if (!values) return values.error();
  return retry_override_of(*values);
}

Result<FlowValues, std::string> flow_values_from_json(const json& object) {
  return settings_from_json(kFlowRows, object);
}

Result<GroupException, std::string> exception_from_json(const json& object) {
  const auto values = settings_from_json(kExceptionRows, object);
  if (!values) return values.error();
  GroupException out;
  if (const FieldValue* limit = values->find("limit"))
    out.limit = static_cast<uint64_t>(*limit->integer());
  if (const FieldValue* rate = values->find("rate")) out.rate = parse_rate(*rate->text());
  if (const FieldValue* paused = values->find("paused")) out.paused = *paused->boolean();
  return out;
}

json to_json(const GroupException& exception) {
  return {{"limit", exception.limit ? json(*exception.limit) : json()},
          {"rate", exception.rate ? json(rate_text(*exception.rate)) : json()},
          {"paused", exception.paused}};
}

std::optional<std::string> text_from_json(const json& value) {
  if (value.is_string()) return value.get<std::string>();
  if (value.is_number_integer()) return value.dump();
  return std::nullopt;
}

std::optional<bool> flag_from_json(const json& value) {
  if (value.is_boolean()) return value.get<bool>();
  if (!value.is_string()) return std::nullopt;
  const auto& text = value.get_ref<const std::string&>();
  if (text.size() == 4 && strcasecmp(text.c_str(), "true") == 0) return true;
  if (text.size() == 5 && strcasecmp(text.c_str(), "false") == 0) return false;
  return std::nullopt;
}

std::optional<int64_t> integer_from_json(const json& value) {
  if (value.is_number_unsigned() && value.get<uint64_t>() > INT64_MAX) return std::nullopt;
  if (value.is_number_integer()) return value.get<int64_t>();
  if (value.is_number_float()) {
    constexpr double kExactBelow = 0x1p53;  // A larger number may have been rounded.
    const auto number = value.get<double>();
    if (std::abs(number) >= kExactBelow || std::trunc(number) != number) return std::nullopt;
    return static_cast<int64_t>(number);
  }
  if (!value.is_string()) return std::nullopt;
  return whole_number<int64_t>(value.get_ref<const std::string&>());
}

std::optional<std::vector<std::string>> words_from_json(const json& value) {
  std::vector<std::string> words;
  if (value.is_array()) {
    for (const json& element : value) {
      auto word = text_from_json(element);
      if (!word) return std::nullopt;
      words.push_back(std::move(*word));
    }
    return words;
  }
  if (!value.is_string()) return std::nullopt;
  for (const std::string_view word : items_of(value.get_ref<const std::string&>(), ","))
    words.emplace_back(word);
  return words;
}

std::string AlertSettings::json_text() const {
  nlohmann::json value = nlohmann::json::object();
  if (max_wait_ms) value["max_wait"] = duration_text(*max_wait_ms);
  if (muted) value["muted"] = true;
  if (muted_until_ms) value["muted_until"] = *muted_until_ms;
  return value.dump();
}

Result<AlertSettings, std::string> AlertSettings::from_json_text(std::string_view text) {
  const nlohmann::json all = nlohmann::json::parse(text, nullptr, false);
  if (!all.is_object()) return std::string("'value' must be an object");
  AlertSettings settings;
  for (const auto& [key, value] : all.items()) {
    if (value.is_null()) continue;
    if (key == "max_wait") {
      const std::string typed = value.is_string() ? value.get<std::string>() : value.dump();
      settings.max_wait_ms = parse_duration_ms(typed, {.bare_unit_ms = 1});
      if (!settings.max_wait_ms) return "'max_wait' must be " + duration_form();
    } else if (key == "muted" && value.is_boolean()) {
      settings.muted = value.get<bool>();
    } else if (key == "muted_until" && value.is_number_unsigned()) {
      settings.muted_until_ms = value.get<uint64_t>();
    } else {
      return "'" + key +
             "' is unknown or has the wrong type; expected a duration in max_wait, true or false "
             "in muted, or milliseconds since 1970 in muted_until";
    }
  }
  return settings;
}

}  // namespace tarry
