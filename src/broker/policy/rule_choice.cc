#include "broker/policy/rule_choice.h"

#include "broker/policy/dead_letter_way.h"

namespace tarry {

ChosenRules choose_rules(const Vhost& vhost, const RuledQueue& queue, const RuleChange* change) {
  const auto winner = [&](const std::function<bool(const RetryRule&)>& is_of_kind) {
    const auto fits = [&](const RetryRule& one) { return is_of_kind(one) && one.admits(queue); };
    if (!change) return vhost.retry_rules.winner(queue.name, fits);
    const SharedRetryRule put = change->put.winner(queue.name, fits);
    const SharedRetryRule kept = vhost.retry_rules.winner(queue.name, [&](const RetryRule& one) {
      return fits(one) && one.info.name != change->removed && !change->put.find(one.info.name);
    });
    return put && (!kept || outranks(*put, *kept)) ? put : kept;
  };
  return {winner(decides_retries), winner(gives_flow), winner(gives_target),
          winner(is_from_protect)};
}

bool give_rules(ChosenRules rules, QueueEntry& entry) {
  const bool has_new_flow =
      rules.flow != entry.flow().rule || rules.protection != entry.flow().protection;
  if (has_new_flow) {
    QueueFlow& flow = entry.changed_flow();
    flow.rule = std::move(rules.flow);
    flow.protection = std::move(rules.protection);
  }
  RuleTarget target = rules.letters ? target_of(*rules.letters) : RuleTarget();
  if (rules.retries == entry.retry_rule && target == *entry.rule_target) return has_new_flow;
  entry.retry_rule = std::move(rules.retries);
  entry.rule_target = SharedValue(std::move(target));
  ++entry.revision;
  return true;
}

void try_rules(const QueueEntry& entry, const ChosenRules& rules, QueueEntry& trial) {
  trial.handle = entry.handle;
  trial.arguments = entry.arguments;
  trial.declared = entry.declared;
  trial.retry_override = entry.retry_override;
  trial.policy = entry.policy;
  trial.operator_policy = entry.operator_policy;
  trial.definition = entry.definition;
  trial.sources.get() = entry.sources.view();
  trial.changed_flow().declared = entry.flow().declared;
  trial.changed_flow().changes = entry.flow().changes;
  give_rules(rules, trial);
}

}  // namespace tarry
