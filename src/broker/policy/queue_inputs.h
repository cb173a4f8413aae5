#pragma once

#include <string>
#include <string_view>

#include "broker/policy/policies.h"
#include "broker/policy/queue_arguments.h"
#include "broker/policy/retry_rule.h"
#include "tarrymq/runtime/shared_value.h"

namespace tarry {

/// The policies and rules that win for a queue. Each may be null.
struct ChosenRules {
  SharedPolicy policy, operator_policy;
  FieldTable definition;  // of both policies, merged
  /// One rule is chosen for each of three kinds of settings, and that of `protect` fills their gaps
  /// (flow-spec 4). Each may be the rule of `policy`. The queue may be unfit for retries.
  SharedRetryRule retries, flow, letters, protection;
  std::string_view left_out;  // why the rule of `policy` is not for this queue, or ""

  bool has_rule() const {
    return retries || flow || letters || (policy && policy->rule) ||
           (operator_policy && operator_policy->rule);
  }
  /// Returns the flow settings that the rules give.
  FlowValues flow_values() const {
    FlowValues values = protection ? protection->info.flow : FlowValues();
    if (!flow) return values;
    for (const auto& [name, value] : flow->info.flow.entries) values.set(name, value);
    return values;
  }
  friend bool operator==(const ChosenRules&, const ChosenRules&) = default;
};

/// All that decides the settings of a queue besides its identity. A preview changes a copy.
struct QueueInputs {
  FieldTable arguments;                 // as declared; they never change
  SharedValue<QueueSettings> declared;  // by the arguments alone
  SharedValue<FlowValues> declared_flow, flow_override;
  SharedValue<RetryOverride> retry_override;  // retry-spec 36
  SharedValue<ChosenRules> rules;

  void set_arguments(FieldTable given, const CheckedQueue& checked) {
    arguments = std::move(given);
    declared = SharedValue(checked.settings);
    declared_flow = SharedValue(checked.flow);
  }
  const FieldTable& definition() const { return rules->definition; }
  /// Returns the name of the stream that feeds the queue, or null.
  const std::string* stream_source() const {
    const FieldValue* source = arguments.find(kStreamSource);
    return source ? source->text() : nullptr;
  }
};

/// Returns the name of a policy or a rule, or "" for null.
template <class Rule>
std::string_view name_of(const std::shared_ptr<const Rule>& rule) {
  return rule ? std::string_view(rule->info.name) : std::string_view();
}

}  // namespace tarry
