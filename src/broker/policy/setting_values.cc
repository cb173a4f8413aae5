#include "tarrymq/broker/setting_values.h"

#include <algorithm>

#include "tarrymq/queue/queue_settings.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace setting_values {

using Type = ValueRange::Type;

/// Calls `use` with the row's member if that is one of `Struct`.
template <class Struct, class Use>
void with_member(const SettingKey& key, Use use) {
  const auto if_of_struct = [&use]<class Value, class Owner>(Value Owner::*member) {
    if constexpr (std::is_same_v<Owner, Struct>) use(member);
  };
  std::visit(if_of_struct, key.member);
}

KeySource key_source_of(std::string_view word) {
  using setting_table::kSources;
  const std::string_view name = without_white_space(word.substr(word.find(':') + 1));
  if (word.starts_with("header:")) return {KeySource::Kind::header, std::string(name)};
  if (word.starts_with("json:")) return {KeySource::Kind::json, {}, parse_json_path(name)};
  return {static_cast<KeySource::Kind>(std::ranges::find(kSources, word) - kSources)};
}

// Each type of member has one of these. The value has the stored type.
void store(const FieldValue& value, std::optional<uint64_t>& out) {
  out = static_cast<uint64_t>(*value.integer());
}
void store(const FieldValue& value, uint64_t& out) {
  constexpr int64_t kLongestMs = int64_t{1} << 42;  // 139 years keep the clock from overflowing.
  out = static_cast<uint64_t>(std::min(*value.integer(), kLongestMs));
}
void store(const FieldValue& value, uint32_t& out) {
  out = static_cast<uint32_t>(*value.integer());
}
void store(const FieldValue& value, bool& out) { out = *value.boolean(); }
void store(const FieldValue& value, std::optional<std::string>& out) { out = *value.text(); }
void store(const FieldValue& value, std::optional<Rate>& out) { out = parse_rate(*value.text()); }
void store(const FieldValue& value, RetryDelays& out) {
  if (auto list = parse_delays(*value.text())) out = RetryDelays(std::move(*list));
}
void store(const FieldValue& value, GroupOrder& out) {
  using setting_table::kOrders;
  out = static_cast<GroupOrder>(std::ranges::find(kOrders, *value.text()) - kOrders);
}
void store(const FieldValue& value, JobKeep& out) {
  using setting_table::kKeeps;
  out = static_cast<JobKeep>(std::ranges::find(kKeeps, *value.text()) - kKeeps);
}
void store(const FieldValue& value, std::optional<KeySource>& out) {
  out = key_source_of(*value.text());
}
void store(const FieldValue& value, std::optional<GroupBy>& out) {
  out.emplace();
  for (const std::string_view word : setting_table::kSourceList.words_in(*value.text()))
    out->push_back(key_source_of(word));
}

FieldValue stored(const std::optional<uint64_t>& number) {
  return FieldValue::int64(static_cast<int64_t>(*number));
}
FieldValue stored(const std::optional<std::string>& text) { return FieldValue::text(*text); }
FieldValue stored(const RetryDelays& list) { return FieldValue::text(delays_text(list.ms())); }

bool has_stored_type(const SettingKey& key, const FieldValue& value) {
  if (key.values.is_number()) return value.is_integer();
  return value.type == (key.values.type == Type::boolean ? 't' : 'S');
}

template <class Struct>
Struct struct_of(SettingKeys keys, const FieldTable& values, const char* SettingKey::*naming) {
  Struct out;
  for (const auto& [name, value] : values.entries) {
    const SettingKey* key = find_setting(keys, name, naming);
    if (!key || !has_stored_type(*key, value)) continue;
    // If a name repeats, the first entry counts.
    const FieldValue& first = *values.find(name);
    if (&first == &value)
      with_member<Struct>(*key, [&](auto member) { store(first, out.*member); });
  }
  return out;
}

/// Returns the text that a user would type for the value, if it can be one of this type.
std::optional<std::string> typed_text(const FieldValue& value, Type type) {
  if (value.array() && type == Type::delays) {
    std::string list;
    for (const FieldValue& entry : *value.array()) list += "," + entry.to_text();
    return list.erase(0, 1);
  }
  const bool is_other_scalar = value.boolean() || value.type == 'f' || value.type == 'd';
  if (value.text() || value.is_integer() || (is_other_scalar && type != Type::queue_name))
    return value.to_text();
  return std::nullopt;
}

}  // namespace setting_values

Result<FieldValue, std::string> read_setting(const SettingKey& key, const FieldValue& given) {
  const auto text = setting_values::typed_text(given, key.values.type);
  if (!text)
    return "got a value of type " + std::string(given.type_name()) + ", " + key.values.expected();
  const auto value = key.values.read(*text);
  if (!value) return value.error();
  if (const auto* number = std::get_if<int64_t>(&*value)) return FieldValue::int64(*number);
  if (const auto* flag = std::get_if<bool>(&*value)) return FieldValue::boolean(*flag);
  return FieldValue::text(std::get<std::string>(*value));
}

Result<FieldTable, ArgumentComplaint> read_settings(SettingKeys keys, const FieldTable& given,
                                                    const char* SettingKey::*naming) {
  FieldTable values;
  for (const auto& [name, value] : given.entries) {
    const SettingKey* key = find_setting(keys, name, naming);
    if (!key || values.find(key->name)) continue;
    auto read = read_setting(*key, value);
    if (!read) return ArgumentComplaint{name, read.error()};
    values.set(key->name, std::move(*read));
  }
  for (const char* replaced : {"min", "multiplier"}) {  // flow-spec 31
    if (!values.find("delays") || !values.find(replaced)) continue;
    return ArgumentComplaint{find_setting(keys, "delays")->*naming,
                             "a list of delays takes the place of min and multiplier, so leave "
                             "out " +
                                 std::string(replaced) + " or the list"};
  }
  return values;
}

const SettingKey* setting_of_argument(std::string_view argument) {
  const SettingKey* key = find_setting(kRetryRows, argument, &SettingKey::argument);
  return key ? key : find_setting(kFlowRows, argument, &SettingKey::argument);
}

bool respell_argument(std::string_view argument, FieldValue& value) {
  const SettingKey* row = setting_of_argument(argument);
  if (!row || (value.is_integer() && row->values.type != ValueRange::Type::delays)) return false;
  SettingKey key = *row;
  if (argument == "x-delivery-limit") key.values.min = -1;  // RabbitMQ's value for no limit
  auto read = read_setting(key, value);
  if (!read || *read == value) return false;
  value = std::move(*read);
  return true;
}

bool respell_arguments(FieldTable& arguments) {
  bool changed = false;
  for (auto& [name, value] : arguments.entries) {
    FieldValue stored = value;
    // A list or a rate stays as it was written, because tools compare it with their own text.
    if (!respell_argument(name, stored) || (stored.text() && value.text())) continue;
    value = std::move(stored);
    changed = true;
  }
  return changed;
}

bool is_same_setting(std::string_view argument, FieldValue a, FieldValue b) {
  if (!setting_of_argument(argument)) return false;
  for (FieldValue* value : {&a, &b}) {
    if (value->is_integer()) *value = FieldValue::text(value->to_text());  // The rate 10 is 10/s.
    respell_argument(argument, *value);
  }
  return a.equivalent(b);
}

FieldTable retry_values_of(const RetryOverride& settings) {
  FieldTable values;
  for (const SettingKey& key : kRetryRows) {
    setting_values::with_member<RetryOverride>(key, [&](auto member) {
      if (settings.*member) values.set(key.name, setting_values::stored(settings.*member));
    });
  }
  return values;
}

RetryOverride retry_override_of(const FieldTable& values) {
  return retry_override_of(values, &SettingKey::name);
}

RetryOverride retry_override_of(const FieldTable& values, const char* SettingKey::*naming) {
  return setting_values::struct_of<RetryOverride>(kRetryRows, values, naming);
}

FlowSettings flow_settings_of(const FlowValues& values) {
  return setting_values::struct_of<FlowSettings>(kFlowRows, values, &SettingKey::name);
}

RetryOverride with_fallback(RetryOverride settings, RetryOverride fallback) {
  if (settings.has_first_delay()) fallback.delays = {};
  if (fallback.disables()) fallback.type.reset();
  fallback.dead_letter_queue.reset();
  for (const SettingKey& key : kRetryRows) {
    setting_values::with_member<RetryOverride>(key, [&](auto member) {
      if (!(settings.*member)) settings.*member = fallback.*member;
    });
  }
  if (settings.delays) settings.min_ms = settings.multiplier = std::nullopt;
  return settings;
}

bool asks_for_groups(const FlowValues& values) {
  const FlowSettings flow = flow_settings_of(values);
  return flow.group_order != GroupOrder::none || flow.group_limit || flow.group_rate;
}

std::vector<SkippedSetting> drop_skipped(FlowValues& values, bool has_retries,
                                         const QueueIdentity& queue,
                                         const char* SettingKey::*naming) {
  std::vector<SkippedSetting> skipped;
  if (const FieldValue* kinds = values.find("breaker_by");
      kinds && !values.find("group_by") && asks_for_groups(values))
    values.set("group_by", FieldValue(*kinds));
  if (values.find("group_by")) values.erase("breaker_by");
  for (const SettingKey& key : kFlowRows) {
    const std::string_view name = key.name;
    FieldValue* value = values.find(name);
    if (!value) continue;
    const auto drop = [&](std::string reason) {
      skipped.push_back({&key, std::move(reason)});
      values.erase(name);
    };
    const bool is_order = name == "group_order" && *value->text() != "none";
    const bool is_met_by_kinds = name == "group_order" && values.find("breaker_by");  // with none
    if (key.needs && !values.find(key.needs) && !is_met_by_kinds) {
      drop("requires " + std::string(find_setting(kFlowRows, key.needs)->*naming));
    } else if (is_order && queue.max_priority > 0) {
      drop("cannot be combined with x-max-priority");
    } else if (is_order && *value->text() == "strict" && !has_retries) {
      skipped.push_back({&key, "requires retries for the value strict"});
      *value = FieldValue::text("keep");
    } else if (!has_retries &&
               (name == "breaker_failures" || name == "job_deadline" || name == "retry_rejected")) {
      drop("requires retries");
    } else if (name == "job_id_by" && queue.deduplication) {
      drop("cannot be combined with x-message-deduplication");
    } else if (name == "job_window" && flow_settings_of(values).job_keep != JobKeep::first) {
      drop("requires the value first for " +
           std::string(find_setting(kFlowRows, "job_keep")->*naming));
    }
  }
  return skipped;
}

}  // namespace tarry
