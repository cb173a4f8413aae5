#include "broker/stored/definition_schema.h"

#include <algorithm>
#include <charconv>
#include <span>

namespace tarry::definition {
namespace {

/// A field that a stored table may have. Arrays hold texts.
struct KnownField {
  std::string_view name;
  char type;  // the AMQP type letter
  /// The fields of a nested table. If there are none, the table is a client's and is kept whole.
  std::span<const KnownField> fields = {};
  /// The values of a text, if only certain ones have a meaning.
  std::span<const std::string_view> values = {};
  /// Checks a value of the right type further.
  bool (*is_understood)(const FieldValue&) = nullptr;
};

bool is_stored_rate(const FieldValue& value) { return parse_rate(*value.text()).has_value(); }

bool is_stored_point(const FieldValue& value) {
  return StreamPoint::parse(*value.text()).has_value();
}

bool are_flow_values(const FieldValue& value) {
  FlowValues checked;
  for (const auto& [name, setting] : value.table()->entries) {
    const FlowKey* key = find_flow_key(name);
    if (!key || !key->set(checked, setting)) return false;
  }
  return checked == *value.table();
}

constexpr KnownField kVhostLimitFields[] = {{"max-connections", 'l'}, {"max-queues", 'l'}};
constexpr KnownField kVhostFields[] = {{"description", 'S'},
                                       {"tags", 'A'},
                                       {"default_queue_type", 'S'},
                                       {"protected", 't'},
                                       {"limits", 'F', kVhostLimitFields}};
constexpr KnownField kUserLimitFields[] = {{"max-connections", 'l'}, {"max-channels", 'l'}};
constexpr KnownField kUserFields[] = {{"password_hash", 'S'},
                                      {"hashing_algorithm", 'S'},
                                      {"tags", 'A'},
                                      {"limits", 'F', kUserLimitFields}};
constexpr KnownField kPermissionFields[] = {{"configure", 'S'}, {"write", 'S'}, {"read", 'S'}};
constexpr KnownField kTopicPermissionFields[] = {{"write", 'S'}, {"read", 'S'}};
constexpr KnownField kExchangeFields[] = {
    {"type", 'S'}, {"auto_delete", 't'}, {"internal", 't'}, {"arguments", 'F'}};
constexpr std::string_view kStoredRetryTypes[] = {"all", "failed", "returned", "disabled"};
constexpr KnownField kRetryOverrideFields[] = {{"min", 'l'},
                                               {"multiplier", 'l'},
                                               {"max", 'l'},
                                               {"limit", 'l'},
                                               {"jitter", 'l'},
                                               {"max_age", 'l'},
                                               {"delays", 'S'},
                                               {"dead_letter_queue", 'S'},
                                               {"type", 'S', {}, kStoredRetryTypes}};
constexpr KnownField kQueueFields[] = {{"id", 'l'},
                                       {"auto_delete", 't'},
                                       {"arguments", 'F'},
                                       {"retry_override", 'F', kRetryOverrideFields},
                                       {"added_retries", 'F', kRetryOverrideFields},
                                       {"flow_arguments", 't'},
                                       {"stream_source", 't'},
                                       {"flow_override", 'F', {}, {}, are_flow_values},
                                       {"pause_note", 'S'},
                                       {"paused_since_ms", 'l'},
                                       {"paused_until_ms", 'l'}};
constexpr KnownField kExceptionFields[] = {
    {"limit", 'l'}, {"rate", 'S', {}, {}, is_stored_rate}, {"paused", 't'}};
constexpr KnownField kRetryRuleFields[] = {{"pattern", 'S'},
                                           {"priority", 'l'},
                                           {"apply_to", 'S'},
                                           {"settings", 'F', kRetryOverrideFields},
                                           {"flow", 'F', {}, {}, are_flow_values}};
constexpr KnownField kBindingFields[] = {{"source", 'S'},
                                         {"destination", 'S'},
                                         {"destination_is_queue", 't'},
                                         {"routing_key", 'S'},
                                         {"arguments", 'F'}};
constexpr KnownField kPolicyFields[] = {
    {"pattern", 'S'}, {"apply_to", 'S'}, {"priority", 'l'}, {"definition", 'F'}};
constexpr KnownField kBookmarkFields[] = {{"offset", 'l'}, {"time_ms", 'l'}, {"stream_id", 'l'}};
constexpr KnownField kLinkFields[] = {{"owner", 'S'},
                                      {"id", 'S'},
                                      {"paused", 't'},
                                      {"started_ms", 'l'},
                                      {"remaining", 'l'},
                                      {"held", 't'},
                                      {"bookmark", 'F', kBookmarkFields},
                                      {"old_bindings", 'A'}};
constexpr KnownField kParameterFields[] = {{"value", 'S'}, {"link", 'F', kLinkFields}};
constexpr KnownField kPlaceFields[] = {{"offset", 'l'}, {"count", 'l'}};
constexpr KnownField kReplayFields[] = {{"from", 'S', {}, {}, is_stored_point},
                                        {"to", 'S', {}, {}, is_stored_point},
                                        {"exchange", 'S'},
                                        {"routing_key", 'S'}};
constexpr std::string_view kRedriveStates[] = {"running", "completed", "stopped", "cancelled"};
constexpr KnownField kRedriveFields[] = {{"vhost", 'S'},         {"queue", 'S'},
                                         {"queue_id", 'l'},      {"target", 'S'},
                                         {"limit", 'l'},         {"rate", 'd'},
                                         {"reason_filter", 'S'}, {"queue_filter", 'S'},
                                         {"header_filter", 'S'}, {"filter", 'F'},
                                         {"value_filter", 'S'},  {"reset_budget", 't'},
                                         {"plan", 'S'},          {"state", 'S', {}, kRedriveStates},
                                         {"reason", 'S'},        {"started_ms", 'l'},
                                         {"finished_ms", 'l'},   {"matched", 'l'},
                                         {"moved", 'l'},         {"skipped", 'l'},
                                         {"failed", 'l'},        {"replay", 'F', kReplayFields}};

std::span<const KnownField> known_fields(Kind kind) {
  switch (kind) {
    case Kind::vhost:
      return kVhostFields;
    case Kind::user:
      return kUserFields;
    case Kind::permission:
      return kPermissionFields;
    case Kind::topic_permission:
      return kTopicPermissionFields;
    case Kind::exchange:
      return kExchangeFields;
    case Kind::queue:
      return kQueueFields;
    case Kind::binding:
      return kBindingFields;
    case Kind::policy:
    case Kind::operator_policy:
      return kPolicyFields;
    case Kind::parameter:
      return kParameterFields;
    case Kind::redrive:
      return kRedriveFields;
    case Kind::retry_rule:
      return kRetryRuleFields;
    case Kind::group_exception:
      return kExceptionFields;
    case Kind::stream_place:
      return kPlaceFields;
    case Kind::tombstone:
      break;
  }
  return {};
}

/// Quotes stored bytes for a log line. A run of control characters becomes one space.
std::string quote_stored(std::string_view bytes) {
  std::string shown;
  for (const char c : bytes.substr(0, 300)) {
    if (static_cast<unsigned char>(c) >= ' ')
      shown += c;
    else if (!shown.ends_with(' '))
      shown += ' ';
  }
  return "'" + shown + "'";
}

bool has_type(const FieldValue& value, char type) {
  if (value.type != type) return false;
  const FieldArray* array = value.array();
  return !array || std::all_of(array->begin(), array->end(),
                               [](const FieldValue& one) { return one.type == 'S'; });
}

/// Describes the first field that is not understood, or returns "".
std::string first_unknown(const FieldTable& table, std::span<const KnownField> fields,
                          const std::string& prefix) {
  for (const auto& entry : table.entries) {
    const std::string& name = entry.first;
    const FieldValue& value = entry.second;
    const auto shown = [&] { return quote_stored(prefix + name); };
    const auto known = std::find_if(fields.begin(), fields.end(),
                                    [&](const KnownField& field) { return field.name == name; });
    if (known == fields.end()) return "the unknown field " + shown();
    if (table.find(name) != &value) return "the field " + shown() + " twice";
    if (!has_type(value, known->type)) return "an unknown type of value in the field " + shown();
    if (!known->values.empty() &&
        std::count(known->values.begin(), known->values.end(), *value.text()) == 0)
      return "the unknown value " + quote_stored(*value.text()) + " in the field " + shown();
    if (known->is_understood && !known->is_understood(value))
      return "an unknown value in the field " + shown();
    if (known->fields.empty()) continue;
    std::string nested = first_unknown(*value.table(), known->fields, prefix + name + ".");
    if (!nested.empty()) return nested;
  }
  return {};
}

bool is_stored_id(const std::string& text) {
  uint64_t id = 0;
  return std::from_chars(text.data(), text.data() + text.size(), id).ec == std::errc() &&
         std::to_string(id) == text;
}

}  // namespace

Result<Decoded, std::string> decode(std::string_view key, std::string_view value) {
  auto parsed = parse_key(key);
  const auto refusal = [&](const std::string& what) {
    std::string object = "definition " + quote_stored(key);
    if (parsed) {
      object = key.substr(0, key.find('\0'));
      for (const std::string& part : parsed->parts) object += " " + quote_stored(part);
    }
    return "the " + object + " has " + what +
           "; it was probably written by another version of TarryMQ, and this one reads format "
           "version " +
           std::to_string(kVersion);
  };
  if (!parsed) return refusal("an unknown kind or an unknown form of key");
  const bool is_place = parsed->kind == Kind::stream_place;
  if ((parsed->kind == Kind::tombstone || is_place) && !is_stored_id(parsed->parts[0]))
    return refusal("a key that is not a queue id");
  if (is_place && !place_from(parsed->parts, {})) return refusal("an unknown kind of place");
  if (!value.empty() && value[0] != kVersion)
    return refusal("format version " + std::to_string(static_cast<unsigned char>(value[0])));
  auto table = open_value(value);
  if (!table) return refusal("a value that cannot be decoded (" + table.error() + ")");
  if (const std::string unknown = first_unknown(*table, known_fields(parsed->kind), "");
      !unknown.empty())
    return refusal(unknown);
  return Decoded{std::move(*parsed), std::move(*table)};
}

}  // namespace tarry::definition
