#include "broker/policy/rule_choice.h"

#include "broker/policy/retry_keys.h"
#include "broker/policy/work_queues.h"

namespace tarry {
namespace {

template <class Rule, class Filter>
std::shared_ptr<const Rule> winner_after(const RuleSet<Rule>& present,
                                         const RuleChange::Edit<Rule>* edit, std::string_view name,
                                         Filter fits) {
  if (!edit) return present.winner(name, fits);
  const auto put = edit->put.winner(name, fits);
  const auto kept = present.winner(name, [&](const Rule& one) {
    return fits(one) && one.info.name != edit->removed && !edit->put.find(one.info.name);
  });
  return put && (!kept || outranks(*put, *kept)) ? put : kept;
}

using IsOfKind = bool (*)(const RetryRule&);
constexpr std::pair<SharedRetryRule ChosenRules::*, IsOfKind> kKinds[] = {
    {&ChosenRules::retries, decides_retries},
    {&ChosenRules::flow, gives_flow},
    {&ChosenRules::letters, gives_target},
    {&ChosenRules::protection, is_from_protect}};

ChosenRules choose_among(const Vhost& vhost, const RuledQueue& queue, const RuleChange* change,
                         bool with_protect) {
  ChosenRules chosen;
  for (const auto& kind : kKinds) {
    chosen.*kind.first = winner_after(vhost.retry_rules, change ? &change->rules : nullptr,
                                      queue.name, [&](const RetryRule& one) {
                                        return (with_protect || !one.info.protects) &&
                                               kind.second(one) && one.admits(queue);
                                      });
  }
  return chosen;
}

std::string_view why_left_out(const RetryRule& rule, const RuledQueue& queue) {
  if (!rule.info.protects) return kOnlyForQuorumQueues;
  if (rule.spares(queue.name)) return "leaves its own dead-letter queue alone";
  return rule.excepts(queue.name)
             ? "leaves out the queues in except"
             : "leaves out an exclusive queue";
}

/// A policy's rule is stronger than all others. With `protect`, it only takes the place of the
/// rules of that command, and gives way to those that somebody has written by hand.
ChosenRules choose_with_policy(const Vhost& vhost, const RuledQueue& queue,
                               const RuleChange* change, const SharedRetryRule& rule) {
  const bool is_admitted = rule && rule->admits(queue);
  ChosenRules chosen = choose_among(vhost, queue, change, !(is_admitted && rule->info.protects));
  if (rule && !is_admitted) chosen.left_out = why_left_out(*rule, queue);
  for (const auto& [kind, is_of_kind] : kKinds) {
    if (is_admitted && is_of_kind(*rule) && !(rule->info.protects && chosen.*kind))
      chosen.*kind = rule;
  }
  return chosen;
}

}  // namespace

ChosenRules choose_retry_rules(const Vhost& vhost, const RuledQueue& queue,
                               const RuleChange* change) {
  return choose_among(vhost, queue, change, true);
}

ChosenRules choose_rules(const Vhost& vhost, const QueueIdentity& identity,
                         const QueueInputs& inputs, const RuleChange* change) {
  if (identity.type == QueueType::holding || identity.is_outbox()) return {};
  const auto applies = [target = policy_target(identity.type)](const Policy& policy) {
    return policy_applies(policy.info, target);
  };
  SharedPolicy policy =
      winner_after(vhost.policies, change ? &change->policies : nullptr, identity.name, applies);
  SharedPolicy operator_policy =
      winner_after(vhost.operator_policies, change ? &change->operator_policies : nullptr,
                   identity.name, applies);
  FieldTable definition = merge_definitions(policy.get(), operator_policy.get());
  ChosenRules chosen;
  if (identity.type != QueueType::stream &&
      (!vhost.retry_rules.empty() || (policy && policy->rule) ||
       (change && !change->rules.put.empty()))) {
    const RuledQueue queue = ruled_queue(identity, *inputs.declared, definition);
    chosen = choose_with_policy(vhost, queue, change, policy ? policy->rule : nullptr);
  }
  chosen.policy = std::move(policy);
  chosen.operator_policy = std::move(operator_policy);
  chosen.definition = std::move(definition);
  return chosen;
}

QueueInputs inputs_after(const Vhost& vhost, const QueueEntry& entry, const RuleChange& change) {
  QueueInputs inputs = static_cast<const QueueInputs&>(entry);
  inputs.rules = SharedValue(choose_rules(vhost, entry.identity(), entry, &change));
  return inputs;
}

}  // namespace tarry
