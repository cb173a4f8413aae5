#include "tarrymq/broker/flow_values.h"

#include <algorithm>

#include "broker/wording.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/spaces.h"

namespace tarry {
namespace flow_table {

using Type = FlowKey::Type;

/// These two are in the order of their enums.
constexpr std::string_view kOrders[] = {"none", "keep", "strict"};
constexpr std::string_view kSources[] = {"header:", "routing-key", "correlation-id", "user-id",
                                         "queue"};

std::optional<GroupBy> parse_group_by(std::string_view text) {
  const std::string_view header =
      text.starts_with(kSources[0]) ? without_spaces(text.substr(kSources[0].size())) : "";
  if (!header.empty() && header.size() <= kNameBytesMax)
    return GroupBy{GroupBy::Source::header, std::string(header)};
  const auto* source = std::find(kSources + 1, std::end(kSources), text);
  if (source == std::end(kSources)) return std::nullopt;
  return GroupBy{static_cast<GroupBy::Source>(source - kSources)};
}

template <auto Setting>
void store_rate(const FieldValue& value, FlowSettings& out) {
  out.*Setting = parse_rate(*value.text());
}
template <auto Setting>
void store_time(const FieldValue& value, FlowSettings& out) {
  constexpr int64_t kLongestMs = int64_t{1} << 42;  // 139 years keep the clock from overflowing.
  out.*Setting = static_cast<uint64_t>(std::min(*value.integer(), kLongestMs));
}
void store_group_by(const FieldValue& value, FlowSettings& out) {
  out.group_by = parse_group_by(*value.text());
}
void store_order(const FieldValue& value, FlowSettings& out) {
  out.group_order = static_cast<GroupOrder>(std::ranges::find(kOrders, *value.text()) - kOrders);
}
void store_limit(const FieldValue& value, FlowSettings& out) {
  out.group_limit = static_cast<uint64_t>(*value.integer());
}
void store_failures(const FieldValue& value, FlowSettings& out) {
  out.breaker_failures = static_cast<uint32_t>(*value.integer());
}
void store_isolation(const FieldValue& value, FlowSettings& out) {
  out.isolate_suspects = *value.boolean();
}

constexpr FlowKey kKeys[] = {
    {"group_by", "x-group-by", Type::group_by, store_group_by},
    {"group_order", "x-group-order", Type::order, store_order, "group_by"},
    {"group_limit", "x-group-limit", Type::integer, store_limit, "group_by"},
    {"group_rate", "x-group-rate", Type::rate, store_rate<&FlowSettings::group_rate>, "group_by"},
    {"rate", "x-rate-limit", Type::rate, store_rate<&FlowSettings::rate>},
    {"breaker_failures", "x-breaker-failures", Type::integer, store_failures, nullptr, 100},
    {"breaker_probe_max", "x-breaker-probe-max", Type::integer,
     store_time<&FlowSettings::breaker_probe_max_ms>, "breaker_failures"},
    {"breaker_hold_max", "x-breaker-hold-max", Type::integer,
     store_time<&FlowSettings::breaker_hold_max_ms>, "breaker_failures"},
    {"isolate_suspects", "x-isolate-suspects", Type::boolean, store_isolation},
};

/// Returns what is allowed, or "" if that includes the value.
std::string expected_instead(const FlowKey& key, const FieldValue& value) {
  const std::string_view text = value.text() ? std::string_view(*value.text()) : "";
  switch (key.type) {
    case Type::group_by:
      return parse_group_by(text) ? ""
                                  : "header:NAME, routing-key, correlation-id, user-id or queue";
    case Type::order:
      return std::ranges::count(kOrders, text) > 0 ? "" : "none, keep or strict";
    case Type::rate:
      return parse_rate(text) ? "" : std::string(kRateForm);
    case Type::boolean:
      return value.boolean().has_value() ? "" : "a boolean";
    case Type::integer:
      break;
  }
  if (value.integer() >= 1 && value.integer() <= key.max) return "";
  return key.max == INT64_MAX
             ? (std::string_view(key.name).ends_with("_max") ? "an integer >= 1 (milliseconds)"
                                                             : "an integer >= 1")
             : "an integer from 1 to " + std::to_string(key.max);
}

}  // namespace flow_table

std::span<const FlowKey> flow_keys() { return flow_table::kKeys; }

const FlowKey* find_flow_key(std::string_view name) {
  for (const FlowKey& key : flow_keys()) {
    if (key.name == name) return &key;
  }
  return nullptr;
}

std::string flow_key_names() {
  std::string names;
  for (const FlowKey& key : flow_keys()) {
    if (!names.empty()) names += &key == &flow_keys().back() ? " or " : ", ";
    names += key.name;
  }
  return names;
}

Result<void, std::string> FlowKey::set(FlowValues& out, const FieldValue& given) const {
  FieldValue value = given;
  if (const auto number = given.integer()) {
    value = type == Type::rate ? FieldValue::text(std::to_string(*number) + "/s")
                               : FieldValue::int64(*number);
  }
  if (const std::string expected = flow_table::expected_instead(*this, value); !expected.empty()) {
    return "expected " + expected + ", got " +
           (given.is_integer() ? given.to_text() : value_in_words(&given));
  }
  out.set(name, std::move(value));
  return {};
}

std::vector<SkippedSetting> drop_skipped(FlowValues& values, bool has_retries, bool has_priorities,
                                         const char* FlowKey::*naming) {
  std::vector<SkippedSetting> skipped;
  for (const FlowKey& key : flow_keys()) {
    FieldValue* value = values.find(key.name);
    if (!value) continue;
    const auto drop = [&](std::string reason) {
      skipped.push_back({&key, std::move(reason)});
      values.erase(key.name);
    };
    const bool is_order = key.type == FlowKey::Type::order && *value->text() != "none";
    if (key.needs && !values.find(key.needs)) {
      drop("requires " + std::string(find_flow_key(key.needs)->*naming));
    } else if (is_order && has_priorities) {
      drop("cannot be combined with x-max-priority");
    } else if (is_order && *value->text() == "strict" && !has_retries) {
      skipped.push_back({&key, "requires retries for the value strict"});
      *value = FieldValue::text("keep");
    } else if (key.store == flow_table::store_failures && !has_retries) {
      drop("requires retries");
    }
  }
  return skipped;
}

FlowSettings flow_settings_of(const FlowValues& values) {
  FlowSettings settings;
  for (const auto& [name, value] : values.entries) find_flow_key(name)->store(value, settings);
  return settings;
}

}  // namespace tarry
