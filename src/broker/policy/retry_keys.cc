#include "broker/policy/retry_keys.h"

#include <algorithm>
#include <array>
#include <iterator>

#include "broker/policy/queue_arguments.h"
#include "broker/policy/retry_rule.h"
#include "broker/wording.h"
#include "tarrymq/broker/protect_options.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

constexpr std::string_view kNoDeadLetterQueueKey = "no-dead-letter-queue";
/// These options of `protect` are no settings.
constexpr std::array<std::string_view, 5> kOptions = {kProtectKey, "framework", "off", "except",
                                                      kNoDeadLetterQueueKey};

/// A setting goes by its option, its name in a rule, and its queue argument without "x-".
const SettingKey* setting_of_key(std::string_view key) {
  if (const SettingKey* row = setting_of_argument("x-" + std::string(key))) return row;
  std::string name(key == "deadline" ? "job_deadline" : key);
  std::ranges::replace(name, '-', '_');
  const SettingKey* row = find_setting(kRetryRows, name);
  return row ? row : find_setting(kFlowRows, name);
}

/// Terraform sends a list as one text with commas.
std::optional<std::vector<std::string>> list_in(const FieldValue& value) {
  std::vector<std::string> items;
  if (const std::string* text = value.text()) {
    for (const std::string_view item : items_of(*text, ","))
      items.emplace_back(without_white_space(item));
    std::erase(items, "");
  } else if (value.is_integer()) {
    items.push_back(value.to_text());
  } else if (!value.array()) {
    return std::nullopt;
  }
  for (const FieldValue& item : value.array() ? *value.array() : FieldArray())
    items.push_back(item.to_text());
  return items;
}

class RetryKeys {
 public:
  explicit RetryKeys(const PolicyInfo& policy)
      : policy_(policy), rule_{policy.vhost, policy.name, policy.pattern, policy.priority, {}} {}

  Result<std::optional<RetryRuleInfo>, PeerError> read(bool operator_policy) && {
    for (const auto& [key, value] : policy_.definition.entries) {
      if (!is_retry_key(policy_.definition, key)) continue;
      if (operator_policy && key != "delayed-retry-type" && key != "delayed-retry-min" &&
          key != "delayed-retry-max")
        return bad_request(key + " cannot be set by an operator policy; use an ordinary policy");
      if (auto taken = take(key, value); !taken) return bad_request(taken.error());
    }
    const std::string_view to = policy_.apply_to;
    if (first_key_.empty()) return success(std::optional<RetryRuleInfo>());
    if (to == "exchanges" || to == "streams")
      return bad_request(first_key_ + " is for queues, but apply-to is " + policy_.apply_to);
    if (auto made = protects_ ? make_protection() : make_rule(); !made)
      return bad_request(made.error());
    if (rule_.settings.empty()) return success(std::optional<RetryRuleInfo>());
    return success(std::optional(std::move(rule_)));
  }

 private:
  Result<void, std::string> take(const std::string& key, const FieldValue& value) {
    if (first_key_.empty()) first_key_ = key;
    if (key == "framework") return options_.set_framework(value.to_text());
    if (key == "off" || key == "except") {
      const auto items = list_in(value);
      if (!items) return key + ": expected a list, or a text with commas, got " + value.to_text();
      std::ranges::copy(*items, std::back_inserter(key == "off" ? off_ : rule_.except));
      return {};
    }
    const SettingKey* row = setting_of_key(key);
    if (key == kProtectKey || key == kNoDeadLetterQueueKey) {
      const auto is_on = read_setting(*find_setting(kFlowRows, "isolate_suspects"), value);
      if (!is_on) return key + ": " + is_on.error();
      if (key == kProtectKey) protects_ = *is_on->boolean();
      if (key != kProtectKey && *is_on->boolean()) off_.emplace_back(kDeadLetterQueueKey);
      return {};
    }
    if (key == "limit" && value.to_text() == "-1")
      return std::string("limit: for no limit, give the key delivery-limit the value -1");
    if (!row) return key + " is not a recognised policy setting";
    if (options_.given.find(row->name)) return key + " repeats the setting " + row->name;
    const auto read = read_setting(*row, value);
    if (!read) return key + ": " + read.error();
    options_.given.set(row->name, *read);
    if (is_delayed_retry_key(key)) delayed_.set(row->name, *read);
    return {};
  }

  Result<void, std::string> make_protection() {
    if (const auto read = read_settings(kRetryRows, options_.given, &SettingKey::name); !read)
      return read.error().argument + ": " + read.error().text;
    for (const std::string& word : off_) {
      if (auto valid = options_.turn_off(word); !valid) return valid;
    }
    if (auto valid = options_.apply(protect_defaults(), rule_); !valid) return valid;
    if (rule_.settings.has_first_delay() && !rule_.settings.disables()) return {};
    return std::string("protect: protection needs retries, so it cannot go with turning them off");
  }

  /// `protect: false` lets its options stay in the policy, without effect.
  Result<void, std::string> make_rule() {
    const bool has_switch = policy_.definition.find(kProtectKey) != nullptr;
    if (!delayed_.find("type")) {
      if (has_switch) return {};
      return first_key_ +
             (is_delayed_retry_key(first_key_) ? " requires delayed-retry-type or" : " requires") +
             " \"protect\": true in the same policy";
    }
    for (const auto& entry : policy_.definition.entries) {
      if (!has_switch && is_retry_key(policy_.definition, entry.first) &&
          !is_delayed_retry_key(entry.first))
        return entry.first + " requires \"protect\": true in the same policy";
    }
    if (const auto read = read_settings(kRetryRows, delayed_, &SettingKey::name); !read)
      return "delayed-retry-delays: " + read.error().text;
    const RetryOverride& settings = rule_.settings = retry_override_of(delayed_);
    if (!settings.has_first_delay() && !settings.disables())
      return "delayed-retry-min is required when delayed-retry-type is " + *settings.type;
    if (settings.max_ms && settings.max_ms < settings.min_ms)
      return std::string("delayed-retry-max must not be smaller than delayed-retry-min");
    rule_.except.clear();
    rule_.apply_to = policy_.apply_to == "classic_queues" ? "classic_queues" : "quorum_queues";
    return {};
  }

  const PolicyInfo& policy_;
  RetryRuleInfo rule_;
  ProtectOptions options_;
  FieldTable delayed_;  // the settings that RabbitMQ's keys give
  std::vector<std::string> off_;
  std::string first_key_;
  bool protects_ = false;
};

}  // namespace

bool is_retry_key(const FieldTable& definition, std::string_view key) {
  // Beside `protect`, max-age is its option, because such a policy is not for streams.
  if (key == "max-age") return definition.find(kProtectKey) != nullptr;
  if (find_policy_key(key, false)) return false;
  return is_delayed_retry_key(key) || std::ranges::count(kOptions, key) > 0 || setting_of_key(key);
}

std::vector<std::string> retry_key_names() {
  std::vector<std::string> names(kOptions.begin(), kOptions.end());
  const auto add = [&names](const SettingKey& row) {
    std::ranges::replace(names.emplace_back(row.name), '_', '-');
    if (*row.argument != '\0') names.emplace_back(row.argument + 2);
  };
  std::ranges::for_each(kRetryRows, add);
  std::ranges::for_each(kFlowRows, add);
  return names;
}

bool needs_format_17(const FieldTable& definition) {
  return std::ranges::any_of(definition.entries, [&](const auto& entry) {
    return is_retry_key(definition, entry.first) || entry.first == "consumer-disconnected-timeout";
  });
}

Result<std::optional<RetryRuleInfo>, PeerError> rule_of_policy(const PolicyInfo& policy,
                                                               bool operator_policy) {
  return RetryKeys(policy).read(operator_policy);
}

}  // namespace tarry
