#include "broker/policy/policies.h"

#include <array>

#include "broker/policy/queue_arguments.h"
#include "broker/policy/retry_keys.h"
#include "broker/registry/registry.h"
#include "broker/wording.h"
#include "tarrymq/broker/policy_keys.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/edit_distance.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr std::array kApplyTo = {"all",           "queues", "exchanges", "classic_queues",
                                 "quorum_queues", "streams"};

std::string hint_at_nearest_key(std::string_view key, bool operator_policy) {
  constexpr size_t kMistakesMax = 2;
  if (key.starts_with("x-")) key.remove_prefix(2);  // The argument's name is an easy mistake.
  for (const QueueArgument& row : queue_arguments()) {
    if (row.is_policy_key(operator_policy) && key.size() <= row.key().size() + kMistakesMax &&
        edit_distance(key, row.key()) <= kMistakesMax)
      return "; did you mean " + std::string(row.key()) + "?";
  }
  for (const std::string& name : retry_key_names()) {
    if (key.size() <= name.size() + kMistakesMax &&
        edit_distance(key, name) <= std::min(kMistakesMax, name.size() / 4))
      return "; did you mean " + name + "?";
  }
  return "";
}

std::optional<std::string> complaint_about(std::string_view key, const FieldValue& value,
                                           bool operator_policy) {
  std::string name(key);
  const QueueArgument* row = find_policy_key(key, operator_policy);
  if (!row) {
    return name + " is not a recognised " + (operator_policy ? "operator policy" : "policy") +
           " setting" + hint_at_nearest_key(key, operator_policy);
  }
  const ArgumentValues& values = row->values;
  if (values.include(value)) return std::nullopt;
  const bool is_number = values.type == ArgumentValues::Type::integer;
  if (!value.text())
    return name + ": " + (is_number ? values.expected() : "expected a string") + ", got " +
           value.to_text();
  return name + ": " + values.expected() + (is_number ? ", got the string '" : ", got '") +
         *value.text() + "'";
}

constexpr char kNoExchangeFederation[] =
    "exchange federation is not supported; apply the policy to queues, or use a shovel with "
    "src-exchange";

std::optional<std::string> complaint_about_federation(const PolicyInfo& info,
                                                      Pattern::Source source) {
  const auto keys = std::ranges::count_if(info.definition.entries, is_federation_key);
  if (keys > 0 && info.apply_to == "exchanges") return kNoExchangeFederation;
  if (keys > 1)
    return "a policy may have only one of federation-upstream, federation-upstream-set and "
           "federation-upstream-pattern";
  const FieldValue* text = info.definition.find("federation-upstream-pattern");
  if (!text) return std::nullopt;
  const auto pattern = Pattern::compile(*text->text(), source);
  if (!pattern) return "federation-upstream-pattern: " + pattern.error();
  return std::nullopt;
}

bool suits_streams(const std::string& key) {
  const QueueArgument* row = find_policy_key(key, false);
  return row ? row->has(QueueArgument::kStreamPolicy) : is_delayed_retry_key(key);
}

bool suits_streams(const FieldTable& definition) {
  return std::ranges::all_of(definition.entries,
                             [](const auto& entry) { return suits_streams(entry.first); });
}

}  // namespace

PolicyTarget policy_target(QueueType type) {
  if (type == QueueType::stream) return PolicyTarget::stream;
  return type == QueueType::quorum ? PolicyTarget::quorum_queue : PolicyTarget::classic_queue;
}

bool policy_applies(const PolicyInfo& policy, PolicyTarget target) {
  const std::string_view to = policy.apply_to;
  if (target == PolicyTarget::stream)
    return (to == "all" || to == "queues" || to == "streams") && suits_streams(policy.definition);
  if (to == "all") return true;
  if (target == PolicyTarget::exchange) return to == "exchanges";
  if (to == "queues") return true;
  return to == (target == PolicyTarget::quorum_queue ? "quorum_queues" : "classic_queues");
}

bool same_policy(const PolicyInfo& a, const PolicyInfo& b) {
  return a.pattern == b.pattern && a.apply_to == b.apply_to && a.priority == b.priority &&
         a.definition == b.definition;
}

Result<SharedPolicy, PeerError> check_policy(PolicyInfo info, bool operator_policy,
                                             bool was_stored) {
  const auto source = was_stored ? Pattern::Source::stored : Pattern::Source::request;
  auto pattern = Pattern::compile(info.pattern, source);
  if (!pattern) return bad_request("pattern: " + pattern.error());
  if (std::ranges::count(kApplyTo, info.apply_to) == 0) {
    return bad_request(
        "apply-to: expected all, queues, exchanges, classic_queues, quorum_queues or streams, got "
        "'" +
        info.apply_to + "'");
  }
  if (operator_policy && info.apply_to == "exchanges") {
    return bad_request("apply-to: an operator policy applies only to queues, got 'exchanges'");
  }
  if (info.definition.empty())
    return bad_request("definition: expected at least one setting, got none");
  for (auto& [key, value] : info.definition.entries) {
    // These stay as they were written, because Terraform compares them with its own text.
    if (is_retry_key(info.definition, key)) continue;
    respell_argument("x-" + key, value);
    if (auto complaint = complaint_about(key, value, operator_policy))
      return bad_request(*complaint);
  }
  if (auto complaint = complaint_about_federation(info, source)) return bad_request(*complaint);
  const auto rule = rule_of_policy(info, operator_policy);
  if (!rule) return rule.error();
  Policy policy{std::move(info), *pattern, pattern->clues()};
  if (*rule) {
    if (const auto valid = check_rule_settings(**rule); !valid) return valid.error();
    const auto kind =
        operator_policy ? QueueSetting::Source::operator_policy : QueueSetting::Source::policy;
    policy.rule = std::make_shared<const RetryRule>(RetryRule{**rule, *pattern, {}, kind});
  }
  return std::make_shared<const Policy>(std::move(policy));
}

void respell_policy(FieldTable& definition) {
  if (!is_retry_key(definition, "max-age")) respell_stream_age(definition, "max-age");
}

std::vector<RemovedKey> remove_unknown_keys(PolicyInfo& info, bool operator_policy) {
  respell_policy(info.definition);
  std::vector<RemovedKey> removed;
  const auto rule = rule_of_policy(info, operator_policy);
  for (const auto& [key, value] : info.definition.entries) {
    if (is_retry_key(info.definition, key)) {
      // A mistake beside `protect` refuses the whole policy.
      if (!rule && !info.definition.find(kProtectKey)) removed.push_back({key, rule.error().text});
      continue;
    }
    if (info.apply_to == "exchanges" && is_federation_key({key, {}})) {
      removed.push_back({key, kNoExchangeFederation});
      continue;
    }
    // A bad value of such a key is no reason to lose the rest of the policy.
    const QueueArgument* row = find_policy_key(key, operator_policy);
    if (row && !row->has(QueueArgument::kNoEffect) && !row->is_only_for_streams()) continue;
    if (auto complaint = complaint_about(key, value, operator_policy))
      removed.push_back({key, std::move(*complaint)});
  }
  for (const RemovedKey& one : removed) info.definition.erase(one.key);
  return removed;
}

std::vector<std::string> policy_keys_without_effect(const PolicyInfo& policy) {
  std::vector<std::string> keys;
  for (const auto& [key, value] : policy.definition.entries) {
    const QueueArgument* row = find_policy_key(key, false);
    if (row && row->has(QueueArgument::kNoEffect)) keys.push_back(key);
  }
  return keys;
}

std::optional<std::string> why_streams_ignore(const PolicyInfo& policy) {
  if (policy.apply_to != "streams" && !policy.definition.find("max-age")) return std::nullopt;
  for (const auto& [key, value] : policy.definition.entries) {
    if (suits_streams(key)) continue;
    return "Streams ignore this whole policy, because " + key +
           " is not for them. Give them a policy of their own.";
  }
  return std::nullopt;
}

const Policy* ruling_policy(const PolicySet& policies, std::string_view name, PolicyTarget target) {
  const auto fits = [target](const Policy& policy) { return policy_applies(policy.info, target); };
  return policies.winner(name, fits).get();
}

FieldTable merge_definitions(const Policy* policy, const Policy* operator_policy) {
  FieldTable merged = policy ? policy->info.definition : FieldTable();
  if (!operator_policy) return merged;
  for (const auto& [key, value] : operator_policy->info.definition.entries) {
    const FieldValue* mine = merged.find(key);
    auto theirs = value.integer();
    // A delivery-limit of -1 on either side leaves the other side's limit in force.
    const bool mine_is_lower = mine && theirs && mine->integer() && *mine->integer() >= 0 &&
                               (*theirs < 0 || *mine->integer() <= *theirs);
    const bool mine_stays =
        key == "delayed-retry-min" ? mine && theirs && mine->integer() > theirs : mine_is_lower;
    if (!mine_stays) merged.set(key, value);
  }
  return merged;
}

}  // namespace tarry
