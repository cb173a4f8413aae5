#pragma once

#include <concepts>
#include <cstdint>
#include <nlohmann/json_fwd.hpp>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/broker/objects.h"
#include "tarrymq/runtime/json_writer.h"
#include "tarrymq/runtime/result.h"

namespace tarry {

struct PropertiesBuilder;

/// Field tables as the management API writes them: integers and floats as numbers, text as strings,
/// tables as objects, arrays as arrays, timestamps as numbers of seconds. Bytes that are no UTF-8
/// become U+FFFD.
nlohmann::json to_json(const FieldTable& table);
nlohmann::json to_json(const FieldValue& value);
/// Back: integers become 'l' (64-bit; 'I' where they fit), fractions 'd', null 'V'. The error names
/// what can't be held.
Result<FieldTable, std::string> table_from_json(const nlohmann::json& object);
Result<FieldValue, std::string> value_from_json(const nlohmann::json& value);

/// Reads {"delivery_mode": 2, "headers": {...}, ...}, and takes [] for {}, as PHP writes it. The
/// error names the property and what it may be.
Result<PropertiesBuilder, std::string> read_properties(const nlohmann::json& properties);
/// Decodes a payload in place by its `payload_encoding`.
Result<void, std::string> decode_payload(std::string& payload, const std::string& encoding);

/// What is set, by its key in the HTTP API (retry-spec section 8); an empty object: nothing is.
nlohmann::json to_json(const RetryOverride& changes);

/// Reads the retry and flow settings among the keys of a rule. The error is as below.
Result<void, std::string> read_rule_settings(const nlohmann::json& object, RetryRuleInfo& rule);
/// Returns a text such as "limit, rate or paused".
std::string setting_names(std::span<const SettingKey> keys);

/// These read the whole of an object, in which null counts as missing. The error names the key,
/// what the value was and what is allowed.
Result<RetryOverride, std::string> retry_override_from_json(const nlohmann::json& object);
Result<FlowValues, std::string> flow_values_from_json(const nlohmann::json& object);
Result<GroupException, std::string> exception_from_json(const nlohmann::json& object);
nlohmann::json to_json(const GroupException& exception);

// Templates and scripts often write a JSON value with another type than its field has. These
// functions convert such a value if it can mean only one thing, and return nothing otherwise.

/// Takes a string, or an integer as its digits.
std::optional<std::string> text_from_json(const nlohmann::json& value);
/// Takes a boolean, or "true" or "false" in any case.
std::optional<bool> flag_from_json(const nlohmann::json& value);
/// Takes an integer, a number such as 5.0 or 1e3 that is exactly one, or a string of digits.
std::optional<int64_t> integer_from_json(const nlohmann::json& value);
/// Takes a list of texts, or one text with commas between the words.
std::optional<std::vector<std::string>> words_from_json(const nlohmann::json& value);

void write_tree(JsonWriter& out, const nlohmann::json& value);
/// It is a template so that nothing is converted to a tree first.
void write_json(JsonWriter& out, const std::same_as<nlohmann::json> auto& value) {
  write_tree(out, value);
}
void write_json(JsonWriter& out, const FieldTable& table);
/// Puts the fields of `object` into the open object.
void put_fields(JsonWriter& out, const nlohmann::json& object);
/// Names and headers come from clients, so this writes what is not UTF-8 in them as U+FFFD.
std::string json_text(const nlohmann::json& value);
nlohmann::json text_or_null(const std::string& text);

}  // namespace tarry
