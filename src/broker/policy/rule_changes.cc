#include "broker/policy/rule_changes.h"

#include <utility>

#include "broker/policy/retry_keys.h"
#include "broker/policy/rule_sweeps.h"
#include "broker/registry/in_force.h"
#include "broker/stored/definition_codec.h"
#include "broker/wording.h"
#include "tarrymq/runtime/throttled_log.h"

namespace tarry {
namespace {

/// A RuleKind says where the rules of one kind are kept, in a vhost and on disk.
struct PolicyKind {
  bool for_operators;
  PolicySet& set(Vhost& vhost) const {
    return for_operators ? vhost.operator_policies : vhost.policies;
  }
  std::string key(std::string_view vhost, std::string_view name) const {
    return definition::policy_key(vhost, name, for_operators);
  }
};
struct RetryRuleKind {
  static RetryRuleSet& set(Vhost& vhost) { return vhost.retry_rules; }
  static std::string key(std::string_view vhost, std::string_view name) {
    return definition::retry_rule_key(vhost, name);
  }
};

template <class RuleKind>
auto present_rule(const Core& core, RuleKind kind, std::string_view vhost_name,
                  std::string_view name) {
  const std::shared_lock lock(core.registry.mutex);
  const auto vhost = core.registry.find_vhost(vhost_name);
  return vhost ? kind.set(*vhost).find(name) : nullptr;
}

template <class Rule>
Result<std::shared_ptr<const Rule>, PeerError> refuse_if_slow(
    const Core& core, Result<std::shared_ptr<const Rule>, PeerError> rule) {
  if (rule && too_slow_on_names(core.registry, (*rule)->info.vhost, (*rule)->pattern))
    return bad_request("pattern: " + PatternScan::too_slow((*rule)->info.pattern));
  return rule;
}

template <class RuleKind, class Rules>
void put_in_vhost(RuleKind kind, const Rules& rules, ChangedRules& changed,
                  DefinitionBatch& batch) {
  Vhost& vhost = *changed.vhost;
  for (const auto& rule : rules) {
    const auto replaced = kind.set(vhost).find(rule->info.name);
    if (replaced == rule) continue;
    kind.set(vhost).put(rule);
    batch.puts.emplace_back(kind.key(vhost.name, rule->info.name),
                            definition::value_of(rule->info));
    changed.patterns.push_back(rule->pattern);
    if (replaced) changed.patterns.push_back(replaced->pattern);
    changed.has_new_name = changed.has_new_name || !replaced;
  }
}

template <class RuleKind>
void delete_rule(Core& core, RuleKind kind, std::string_view noun, const std::string& vhost_name,
                 const std::string& name, Answer<void> answer) {
  const std::string key = kind.key(vhost_name, name);
  std::unique_lock lock(core.registry.mutex);
  auto vhost = core.registry.find_vhost(vhost_name);
  const auto erased = vhost ? kind.set(*vhost).erase(name) : nullptr;
  if (!erased) {
    lock.unlock();
    return answer_already_deleted(core, key, answer,
                                  PeerError::not_found("no " + named(noun, name, vhost_name)));
  }
  core.commit(lock, {{}, {key}});
  spread_rules(core, {std::move(vhost), {erased->pattern}}, std::move(answer));
}

void log_lost_target(const Vhost& vhost, const RetryRuleInfo& rule) {
  const SharedRetryRule old = vhost.retry_rules.find(rule.name);
  if (!old || !old->info.settings.dead_letter_queue || rule.settings.dead_letter_queue) return;
  thread_local ThrottledLog log("broker");
  log.warn(named("retry rule", rule.name, vhost.name) +
               " was replaced by one without its dead_letter_queue '" +
               *old->info.settings.dead_letter_queue + "'",
           vhost.name);
}

/// Tries the names that begin with `prefix`, and holds the lock only to copy some of them.
template <class Names>
void scan_names(const Registry& registry, const Names& names, std::string_view prefix,
                PatternScan& scan) {
  constexpr size_t kNamesCopiedAtOnce = 1024;
  std::string next(prefix);
  for (bool more = true; more && !scan.gave_up();) {
    std::vector<std::string> copies;
    {
      const std::shared_lock lock(registry.mutex);
      for (auto it = names.lower_bound(next);
           it != names.end() && it->first.starts_with(prefix) && copies.size() < kNamesCopiedAtOnce;
           ++it)
        copies.emplace_back(it->first);
    }
    for (const std::string& name : copies) scan.matches(name);
    more = copies.size() == kNamesCopiedAtOnce;
    if (more) next = copies.back() + '\0';
  }
}

}  // namespace

bool too_slow_on_names(const Registry& registry, std::string_view vhost_name,
                       const Pattern& pattern) {
  if (!pattern.backtracks() && !pattern.is_large()) return false;
  std::shared_lock lock(registry.mutex);
  const auto vhost = registry.find_vhost(vhost_name);
  lock.unlock();
  if (!vhost) return false;
  PatternScan scan(pattern);
  scan_names(registry, vhost->queues_by_name, pattern.prefix(), scan);
  scan_names(registry, vhost->exchanges_by_name, pattern.prefix(), scan);
  return scan.gave_up();
}

Result<SharedPolicy, PeerError> prepare_policy(const Core& core, PolicyInfo info,
                                               bool for_operators) {
  respell_policy(info.definition);
  if (needs_format_17(info.definition) && !core.may_use_format(17)) {
    return bad_request(
        "retry keys and consumer-disconnected-timeout need the cluster format 17; run tarrymqctl "
        "cluster finish-upgrade once all nodes have this version");
  }
  auto present = present_rule(core, PolicyKind{for_operators}, info.vhost, info.name);
  if (present && definition::value_of(present->info) == definition::value_of(info)) return present;
  auto policy = refuse_if_slow(core, check_policy(std::move(info), for_operators));
  // A usual policy is still taken, because it may be what an operator needs to free memory.
  if (policy && (*policy)->pattern.is_large() && !definitions_may_grow())
    return no_memory_for(named("policy", (*policy)->info.name, (*policy)->info.vhost));
  return policy;
}

Result<SharedRetryRule, PeerError> prepare_retry_rule(const Core& core, RetryRuleInfo info) {
  auto present = present_rule(core, RetryRuleKind{}, info.vhost, info.name);
  if (present && definition::value_of(present->info) == definition::value_of(info)) return present;
  auto rule = refuse_if_slow(core, check_retry_rule(std::move(info)));
  if (rule && !present && !definitions_may_grow())
    return no_memory_for(named("retry rule", (*rule)->info.name, (*rule)->info.vhost));
  return rule;
}

Result<ChangedRules, PeerError> store_rules(Core& core, const std::string& vhost,
                                            const NewRules& rules) {
  std::unique_lock lock(core.registry.mutex);
  ChangedRules changed{core.registry.find_vhost(vhost), {}};
  if (!changed.vhost) return no_vhost(vhost);
  DefinitionBatch batch;
  put_in_vhost(PolicyKind{false}, rules.policies, changed, batch);
  put_in_vhost(PolicyKind{true}, rules.operator_policies, changed, batch);
  for (const SharedRetryRule& rule : rules.retry_rules) log_lost_target(*changed.vhost, rule->info);
  put_in_vhost(RetryRuleKind{}, rules.retry_rules, changed, batch);
  core.commit(lock, std::move(batch));
  return changed;
}

/// What clients have sent before the change is handled first, with the old settings.
void spread_rules(Core& core, ChangedRules changed, Answer<void> answer) {
  after_what_was_sent(core, [&core, changed = std::move(changed),
                             done = once_in_force(core, std::move(answer))]() mutable {
    core.rule_sweeps->request(changed.vhost, std::move(changed.patterns),
                              [&core, done] { core.when_durable([done] { done({}); }); });
  });
}

void put_rules(Core& core, const std::string& vhost, const NewRules& rules, Answer<bool> answer) {
  auto changed = store_rules(core, vhost, rules);
  if (!changed) return answer(changed.error());
  const bool is_new = changed->has_new_name;
  spread_rules(core, std::move(*changed),
               [answer = std::move(answer), is_new](const auto&) { answer(success(is_new)); });
}

void delete_policy_rule(Core& core, const std::string& vhost, const std::string& name,
                        bool for_operators, Answer<void> answer) {
  delete_rule(core, PolicyKind{for_operators}, "policy", vhost, name, std::move(answer));
}

void delete_retry_rule(Core& core, const std::string& vhost, const std::string& name,
                       Answer<void> answer) {
  delete_rule(core, RetryRuleKind{}, "retry rule", vhost, name, std::move(answer));
}

}  // namespace tarry
