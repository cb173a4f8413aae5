#include <strings.h>

#include <charconv>
#include <cmath>
#include <nlohmann/json.hpp>

#include "tarrymq/broker/json_values.h"
#include "tarrymq/runtime/duration.h"

namespace tarry {
namespace {

using nlohmann::json;

json decimal_json(const FieldDecimal& d) {
  return static_cast<double>(d.unscaled) / std::pow(10.0, d.scale);
}

RetryValue argument_from_json(const json& value) {
  if (value.is_number_unsigned() && value.get<uint64_t>() > INT64_MAX) return INT64_MAX;
  if (value.is_number_integer()) return value.get<int64_t>();
  if (value.is_null()) return "null";
  return std::string(value.type_name()) + " " +
         value.dump(-1, ' ', false, json::error_handler_t::replace);
}

/// Turns a text such as "30s" into milliseconds if the setting is a duration.
json with_units_resolved(std::string_view key, const json& value) {
  const bool is_duration =
      key == "min" || key == "max" || key == "max_age" || key.ends_with("_max");
  if (!is_duration || !value.is_string()) return value;
  const auto ms = parse_duration_ms(value.get_ref<const std::string&>());
  return ms ? json(*ms) : value;
}

/// `name` is what the error calls the setting.
Result<void, std::string> set_from_json(const FlowKey& key, const std::string& name, json value,
                                        FlowValues& out) {
  if (value.is_null()) return {};
  value = with_units_resolved(key.name, value);
  if (const auto flag = flag_from_json(value)) value = *flag;
  if (const auto number = integer_from_json(value)) value = *number;
  const auto field = value_from_json(value);
  const auto set = field ? key.set(out, *field) : field.error();
  if (!set) return name + ": " + set.error();
  return {};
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

json to_json(const RetryOverride& changes) {
  json out = json::object();
  for (const RetryKey& key : kRetryKeys) {
    if (const auto& value = changes.*key.value) out[key.name] = *value;
  }
  if (changes.delays) out[kRetryDelaysKey] = changes.delays.text();
  if (changes.type) out[kRetryTypeKey] = *changes.type;
  if (changes.dead_letter_queue) out[kDeadLetterQueueKey] = *changes.dead_letter_queue;
  return out;
}

Result<RetryOverride, std::string> retry_override_from_json(const json& object) {
  if (!object.is_object()) return std::string("expected an object");
  RetryOverride changes;
  for (const auto& [key, value] : object.items()) {
    if (key == kRetryDelaysKey || key == kDeadLetterQueueKey || key == kRetryTypeKey) continue;
    const auto set =
        set_retry_value(changes, key, argument_from_json(with_units_resolved(key, value)));
    if (set) continue;
    const bool lacks_unit = value.is_string() && set.error().ends_with("(milliseconds)");
    return set.error() + (lacks_unit ? ", or " + duration_form() : "");
  }
  if (const auto list = object.find(kRetryDelaysKey); list != object.end()) {
    if (!list->is_string()) {
      return "delays: got " + std::string(list->type_name()) + ", " +
             std::string(RetryDelays::kExpected);
    }
    if (auto set = set_retry_delays(changes, list->get_ref<const std::string&>()); !set)
      return "delays: " + set.error();
  }
  if (const auto type = object.find(kRetryTypeKey); type != object.end() && !type->is_null()) {
    if (auto set = set_retry_type(changes, text_from_json(*type).value_or("")); !set)
      return "type: " + set.error();
  }
  if (const auto name = object.find(kDeadLetterQueueKey);
      name != object.end() && !name->is_null()) {
    const auto set =
        set_dead_letter_queue(changes, name->is_string() ? name->get<std::string>() : "");
    if (!set) return set.error();
  }
  return changes;
}

Result<FlowValues, std::string> flow_values_from_json(const json& object) {
  if (!object.is_object()) return std::string("expected an object");
  FlowValues values;
  for (const auto& [name, value] : object.items()) {
    const FlowKey* key = find_flow_key(name);
    if (!key) return "unknown key '" + name + "': expected " + flow_key_names();
    if (auto set = set_from_json(*key, name, value, values); !set) return set.error();
  }
  return values;
}

/// Each key of an exception has the values of a flow setting.
Result<GroupException, std::string> exception_from_json(const json& object) {
  if (!object.is_object()) return std::string("expected an object");
  FlowValues values;
  for (const auto& [name, value] : object.items()) {
    if (name != "limit" && name != "rate" && name != "paused")
      return "unknown key '" + name + "': expected limit, rate or paused";
    const FlowKey* like = find_flow_key(name == "paused" ? "isolate_suspects" : "group_" + name);
    if (auto set = set_from_json(*like, name, value, values); !set) return set.error();
  }
  const FlowSettings read = flow_settings_of(values);
  return GroupException{read.group_limit, read.group_rate, read.isolate_suspects};
}

json to_json(const GroupException& exception) {
  return {{"limit", exception.limit ? json(*exception.limit) : json()},
          {"rate", exception.rate ? json(rate_text(*exception.rate)) : json()},
          {"paused", exception.paused}};
}

json to_json(const UserInfo& user) {
  return {{"name", user.name},
          {"password_hash", user.password_hash},
          {"hashing_algorithm", user.hashing_algorithm},
          {"tags", user.tags},
          {"limits", user.limits}};
}

json to_json(const PermissionInfo& permission) {
  return {{"user", permission.user},
          {"vhost", permission.vhost},
          {"configure", permission.configure},
          {"write", permission.write},
          {"read", permission.read}};
}

json to_json(const TopicPermissionInfo& permission) {
  return {{"user", permission.user},
          {"vhost", permission.vhost},
          {"exchange", permission.exchange},
          {"write", permission.write},
          {"read", permission.read}};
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
  const auto& text = value.get_ref<const std::string&>();
  int64_t number = 0;
  const auto [end, error] = std::from_chars(text.data(), text.data() + text.size(), number);
  if (error != std::errc{} || end != text.data() + text.size()) return std::nullopt;
  return number;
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
  const std::string_view text = value.get_ref<const std::string&>();
  for (size_t begin = 0; begin < text.size();) {
    const size_t end = std::min(text.find(',', begin), text.size());
    const std::string_view word = text.substr(begin, end - begin);
    const size_t first = word.find_first_not_of(' ');
    if (first != std::string_view::npos)
      words.emplace_back(word.substr(first, word.find_last_not_of(' ') - first + 1));
    begin = end + 1;
  }
  return words;
}

}  // namespace tarry
