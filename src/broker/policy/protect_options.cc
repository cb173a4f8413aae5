#include "tarrymq/broker/protect_options.h"

#include <algorithm>

#include "tarrymq/broker/objects.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

/// The delays outlast a weekend, even if the jitter shortens each of them.
FieldTable read_defaults() {
  const std::pair<const char*, const char*> texts[] = {
      {"jitter", "20"},
      {"delays", "1s,5s,15s,1m,5m,15m,30m,1h,2h,4h,6h,6h,12h,12h,12h,12h,12h,12h"},
      {kDeadLetterQueueKey, "failed-messages"},
      {"breaker_failures", "5"},
      {"breaker_hold_max", "7d"},
      {"isolate_suspects", "true"}};
  FieldTable values;
  for (const auto& [name, text] : texts) {
    const SettingKey* key = find_setting(kRetryRows, name);
    values.set(name,
               *read_setting(key ? *key : *find_setting(kFlowRows, name), FieldValue::text(text)));
  }
  return values;
}

}  // namespace

const FieldTable& protect_defaults() {
  static const FieldTable values = read_defaults();
  return values;
}

void lay_values_over(FieldTable& values, const FieldTable& upper) {
  if (upper.find("min")) values.erase("delays");
  for (const char* key : {"min", "multiplier"}) {
    if (upper.find("delays")) values.erase(key);
  }
  for (const auto& [key, value] : upper.entries) values.set(key, value);
}

Result<void, std::string> ProtectOptions::turn_off(std::string word) {
  std::ranges::replace(word, '-', '_');
  for (const auto& [part, setting] : {std::pair{"breaker", "breaker_failures"},
                                      {"suspects", "isolate_suspects"},
                                      {"deadline", "job_deadline"},
                                      {"rate_limit", "rate"},
                                      {"groups", "group_by"}}) {
    if (word != part) continue;
    if (word == "groups" && !given.find("breaker_by")) off.emplace_back("breaker_by");
    word = setting;
  }
  if (word != "except" && !find_setting(kRetryRows, word) && !find_setting(kFlowRows, word)) {
    return "off: got '" + word +
           "', expected breaker, suspects, deadline, groups, except or a setting such as jitter";
  }
  if (given.find(word)) return word + " is both set and turned off";
  off.push_back(std::move(word));
  return {};
}

Result<void, std::string> ProtectOptions::apply(FieldTable values, RetryRuleInfo& rule) const {
  for (const auto& [key, value] : suggested.entries) {
    if (!values.find(key)) values.set(key, value);
  }
  if (given.find("breaker_failures") && !values.find("breaker_failures"))
    values.set("breaker_hold_max", *protect_defaults().find("breaker_hold_max"));
  for (const std::string& key : off) {
    values.erase(key);
    for (const SettingKey& row : kFlowRows) {
      if (row.needs && row.needs == key && row.name != std::string_view("breaker_by"))
        values.erase(row.name);
      // This keeps a framework from turning it on again.
      if (row.name == key && row.values.type == ValueRange::Type::boolean)
        values.set(key, FieldValue::boolean(false));
    }
  }
  lay_values_over(values, given);
  // Without a breaker, kinds remain only as the key of wanted groups.
  if (const FieldValue* kinds = values.find("breaker_by");
      kinds && !values.find("breaker_failures")) {
    if (asks_for_groups(values) && !values.find("group_by"))
      values.set("group_by", FieldValue(*kinds));
    if (!given.find("breaker_by")) values.erase("breaker_by");
  }
  rule.protects = true;
  rule.settings = retry_override_of(values);
  rule.flow = {};
  for (const SettingKey& row : kFlowRows) {
    if (const FieldValue* value = values.find(row.name)) rule.flow.set(row.name, *value);
  }
  if (rule.settings.delays && rule.settings.multiplier)
    return std::string("multiplier: the rule has a list of delays, so this requires min");
  return {};
}

}  // namespace tarry
