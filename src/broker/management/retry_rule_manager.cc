#include <algorithm>
#include <deque>
#include <iterator>
#include <unordered_map>
#include <utility>

#include "broker/management/dead_letter_queues.h"
#include "broker/management/lost_settings.h"
#include "broker/management/managers.h"
#include "broker/management/protection.h"
#include "broker/policy/dead_letter_way.h"
#include "broker/policy/queue_flow.h"
#include "broker/policy/queue_retry.h"
#include "broker/policy/rule_changes.h"
#include "broker/policy/work_queues.h"
#include "broker/registry/registry_reader.h"
#include "broker/wording.h"
#include "tarrymq/amqp/spec_0_9_1.h"
#include "tarrymq/broker/management/retry_rules.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

/// What a rule does to a queue for which it wins with its retry settings, its flow settings or
/// its dead-letter queue.
struct RuleEffect {
  bool gives_retries = false, gives_flow = false, gives_target = false;
  bool withholds_retries = false;  // It wins with the type `disabled`.
  bool fills_gaps = false;         // It is the queue's rule of `protect`, whether it wins or not.
  bool has_own_exchange = false;  // So it does not use the dead-letter queue.
  std::string skipped;  // why a part of it has no effect, or ""
  // The rest is set only if it gives retries or the target.
  std::string dead_letter_obstacle;
  bool lacks_exchange = false, asks_for_no_limit = false, is_own_target = false;

  bool covers() const {
    return gives_retries || withholds_retries || gives_flow || gives_target || fills_gaps;
  }
};

/// `for_flow` is the rule if it wins with its flow settings. `for_retries` is the rule that wins
/// with its retry settings, or null.
RuleEffect effect_on(const QueueEntry& entry, bool wins_retries, const RetryRule* for_flow,
                     const RetryRule* for_retries) {
  const QueueIdentity& identity = entry.identity();
  const std::string_view obstacle = retry_rule_obstacle(identity, entry);
  RuleEffect out;
  const bool has_rule_retries = for_retries != nullptr && gives_retries(*for_retries);
  const bool is_off = entry.retry_override->disables();
  out.withholds_retries = wins_retries && !has_rule_retries;
  if (wins_retries && has_rule_retries) {
    out.skipped = is_off ? "its override has the type disabled" : obstacle;
    out.gives_retries = out.skipped.empty();
    out.asks_for_no_limit = out.gives_retries && asks_for_no_limit(entry);
  }
  if (!for_flow) return out;
  const FlowValues& flow = for_flow->info.flow;
  const bool retries = !is_off && (has_own_retries(identity, entry, *entry.retry_override) ||
                                   (has_rule_retries && obstacle.empty()));
  const QueueFlow& own = entry.flow();
  const MergedFlow merged = merge_flow(identity, entry, retries, own.changes, for_flow);
  for (const auto& setting : flow.entries)
    out.gives_flow |= merged.values.find(setting.first) != nullptr;
  for (const auto& [key, reason] : merged.skipped) {
    if (flow.find(key->name) && !own.changes.find(key->name) && !own.declared.find(key->name))
      add_listed(out.skipped, key->name + (" " + reason), "; ");
  }
  return out;
}

/// Completes the effect of the rule `name` on a queue that has `target` from it or another rule.
void add_dead_letter_effect(const Vhost& vhost, const QueueEntry& entry, const std::string& name,
                            const RuleTarget& target, RuleEffect& out) {
  const DeadLetterWay way = dead_letter_way(entry, target);
  if (target.rule == name) {
    out.gives_target = way.source == "rule";
    out.has_own_exchange = way.source.empty();
  }
  if (!out.gives_retries && !out.gives_target) return;
  out.dead_letter_obstacle = dead_letter_obstacle(vhost, way);
  out.lacks_exchange = way.exchange == nullptr;
  out.is_own_target = dead_letters_to_itself(vhost, entry, way);
}

void count_effect(const std::string& queue, const RuleEffect& effect, RetryRuleState& state) {
  if (!effect.skipped.empty()) state.skipped.push_back({queue, effect.skipped});
  if (effect.covers()) ++state.queues;
  if (effect.lacks_exchange) ++state.without_dead_letter_exchange;
  if (!effect.dead_letter_obstacle.empty()) ++state.with_unroutable_dead_letters;
  if (effect.asks_for_no_limit) state.asking_for_no_limit.add(queue);
  if (effect.has_own_exchange) state.with_own_dead_letter_exchange.add(queue);
  if (effect.is_own_target) state.dead_lettering_to_themselves.add(queue);
}

bool has_rule_name(const SharedRetryRule& rule, const std::string& name) {
  return rule && rule->info.name == name;
}

/// Returns what the rule with this name does to the queue at present.
RuleEffect present_effect(const Vhost& vhost, const QueueEntry& entry, const std::string& name) {
  const bool wins_retries = has_rule_name(entry.retry_rule, name);
  const bool wins_flow = has_rule_name(entry.flow().rule, name);
  const bool protects = has_rule_name(entry.flow().protection, name);
  if (!wins_retries && !wins_flow && !protects && entry.rule_target->rule != name) return {};
  RuleEffect out = effect_on(entry, wins_retries, wins_flow ? entry.flow().rule.get() : nullptr,
                             entry.retry_rule.get());
  out.fills_gaps = protects && !wins_retries;
  add_dead_letter_effect(vhost, entry, name, *entry.rule_target, out);
  return out;
}

/// What a preview needs of a queue. It is copied, so that the new pattern is tried under no lock.
struct RuleCandidate {
  std::string name;
  QueueType type;
  bool is_work, lasts;
  RuleEffect effect;         // if the pattern matches
  SharedRetryRule stronger;  // It matches the name, and outranks the new rule in one of its kinds.
  // From the rule that is replaced:
  bool gets_retries_now = false, is_covered_now = false;
  bool has_other_protection = false;
};

RuleCandidate candidate_of(const Vhost& vhost, const QueueEntry& entry, const RetryRule& rule) {
  const std::string& name = entry.identity().name;
  const RuledQueue queue = ruled_queue(entry);
  const auto best_other = [&](bool (*is_of_kind)(const RetryRule&)) {
    return vhost.retry_rules.winner(name, [&](const RetryRule& other) {
      return other.info.name != rule.info.name && is_of_kind(other) && other.admits(queue);
    });
  };
  RuleCandidate out{name, queue.type, queue.is_work, queue.lasts, {}, {}};
  const auto wins_over = [&](const SharedRetryRule& other) {
    if (!other || outranks(rule, *other)) return true;
    out.stronger = other;
    return false;
  };
  RuleTarget target = target_of(rule);
  if (const auto rival = dead_letter_rule(vhost, queue, rule.info.name);
      rival && (target.rule.empty() || !wins_over(rival)))
    target = target_of(*rival);
  const bool wins_flow = gives_flow(rule) && wins_over(best_other(gives_flow));
  const SharedRetryRule other = best_other(decides_retries);
  const bool wins_retries = decides_retries(rule) && wins_over(other);
  out.effect = effect_on(entry, wins_retries, wins_flow ? &rule : nullptr,
                         wins_retries ? &rule : other.get());
  if (rule.info.protects && !wins_retries) {
    const SharedRetryRule rival = best_other(is_from_protect);
    out.effect.fills_gaps = !rival || outranks(rule, *rival);
  }
  add_dead_letter_effect(vhost, entry, rule.info.name, target, out.effect);
  if (out.effect.gives_target) out.effect.dead_letter_obstacle.clear();  // It would be declared.
  const RuleEffect now = present_effect(vhost, entry, rule.info.name);
  out.gets_retries_now = now.gives_retries;
  out.is_covered_now = now.covers();
  out.has_other_protection = !rule.info.protects && entry.flow().protection &&
                             !has_rule_name(entry.flow().protection, rule.info.name);
  return out;
}

/// Returns, in order and without overlap, the prefixes of the names that `rule` or the rule that it
/// replaces may match.
std::vector<std::string> affected_prefixes(const Vhost& vhost, const RetryRule& rule) {
  std::vector<std::string> prefixes{std::string(rule.pattern.prefix())};
  const SharedRetryRule replaced = vhost.retry_rules.find(rule.info.name);
  if (!replaced) return prefixes;
  prefixes.emplace_back(replaced->pattern.prefix());
  std::ranges::sort(prefixes);
  if (prefixes[1].starts_with(prefixes[0])) prefixes.pop_back();
  return prefixes;
}

void add_to_preview(const RetryRule& rule, RuleCandidate queue, RetryRulePreview& out) {
  if (!rule.covers({queue.name, queue.type, queue.is_work, queue.lasts}))
    queue.effect = {};
  else if (queue.stronger)
    out.overruled.push_back({queue.name, queue.stronger->info.name});
  const RuleEffect& effect = queue.effect;
  count_effect(queue.name, effect, out.state);
  if (!effect.gives_retries &&
      (queue.gets_retries_now || (queue.is_covered_now && !effect.covers())))
    out.no_longer_covered.push_back(queue.name);
  if (effect.gives_retries && queue.has_other_protection) out.completed_by_protect.add(queue.name);
  if (effect.lacks_exchange) out.without_dead_letter_exchange.push_back(queue.name);
  if (!effect.dead_letter_obstacle.empty())
    out.unroutable.push_back({queue.name, effect.dead_letter_obstacle});
  if (effect.covers()) out.queues.push_back(std::move(queue.name));
}

void count_ruled_queue(const Vhost& vhost, const QueueEntry& entry, RetryRuleState& state) {
  count_effect(entry.identity().name, present_effect(vhost, entry, state.rule.name), state);
}

void add_rule_states(RegistryReader& reader, const Vhost& vhost, std::deque<RetryRuleState>& out) {
  if (vhost.retry_rules.empty()) return;
  // During a sweep, a queue may still have an earlier rule of the same name.
  std::unordered_map<std::string_view, RetryRuleState*> states;
  reader.each(vhost.retry_rules, [&](const auto& named) {
    RetryRuleState& state = out.emplace_back(RetryRuleState{named.second->info});
    states.emplace(state.rule.name, &state);
  });
  reader.each_queue(vhost, {.name = true}, [&](const QueueIndex::Item& queue) {
    const QueueEntry& entry = *queue.entry;
    const auto count = [&](std::string_view rule) {
      const auto state = rule.empty() ? states.end() : states.find(rule);
      if (state != states.end()) count_ruled_queue(vhost, entry, *state->second);
    };
    const auto name_of = [](const SharedRetryRule& rule) {
      return rule ? std::string_view(rule->info.name) : std::string_view();
    };
    const std::string_view retries = name_of(entry.retry_rule), flow = name_of(entry.flow().rule);
    const std::string_view target = entry.rule_target->rule;
    count(retries);
    if (flow != retries) count(flow);
    if (target != retries && target != flow) count(target);
    const std::string_view protection = name_of(entry.flow().protection);
    if (protection != retries && protection != flow && protection != target) count(protection);
  });
}

class RetryRuleManager final : public RetryRuleOperations {
 public:
  explicit RetryRuleManager(Core& core) : core_(core) {}

  std::vector<RetryRuleState> list(const std::string& vhost_name) override {
    std::deque<RetryRuleState> states;
    {
      RegistryReader reader(core_);
      reader.each_vhost({vhost_name},
                        [&](const Vhost& vhost) { add_rule_states(reader, vhost, states); });
    }
    for (RetryRuleState& state : states) std::sort(state.skipped.begin(), state.skipped.end());
    return {std::make_move_iterator(states.begin()), std::make_move_iterator(states.end())};
  }

  std::optional<RetryRuleState> find(const std::string& vhost_name,
                                     const std::string& name) override {
    RegistryReader reader(core_);
    const auto vhost = core_.registry.find_vhost(vhost_name);
    const SharedRetryRule rule = vhost ? vhost->retry_rules.find(name) : nullptr;
    if (!rule) return std::nullopt;
    RetryRuleState state{rule->info};
    reader.each_queue_by_name(*vhost, rule->pattern.prefix(), [&](const QueueEntry& entry) {
      count_ruled_queue(*vhost, entry, state);
    });
    return state;
  }

  Result<RetryRulePreview, PeerError> preview(const Login& login, RetryRuleInfo info) override {
    const auto checked = check(std::move(info));
    if (!checked) return checked.error();
    const RetryRule& rule = **checked;
    if (auto valid = check_target(login, rule); !valid) return valid.error();
    bool has_vhost = false;
    auto queues = gather<RuleCandidate>(core_, [&](RegistryReader& reader, auto& found) {
      const auto vhost = core_.registry.find_vhost(rule.info.vhost);
      has_vhost = vhost != nullptr;
      if (!has_vhost) return;
      for (const std::string& prefix : affected_prefixes(*vhost, rule)) {
        reader.each_queue_by_name(*vhost, prefix, [&](const QueueEntry& entry) {
          const QueueType type = entry.identity().type;
          if (type != QueueType::holding && type != QueueType::stream)
            found.push_back(candidate_of(*vhost, entry, rule));
        });
      }
    });
    if (!has_vhost) return no_vhost(rule.info.vhost);
    RetryRulePreview out{{rule.info}};
    for (RuleCandidate& queue : queues) add_to_preview(rule, std::move(queue), out);
    return out;
  }

  SettingLosses losses_by_put(RetryRuleInfo info) override {
    const auto rule = check(std::move(info));
    return rule ? losses_by(*rule) : SettingLosses();
  }

  SettingLosses losses_by_removal(const std::string& vhost, const std::string& name) override {
    return tarry::losses_by(core_, vhost, {{}, name});
  }

  SettingLosses losses_to_policy(const std::string& vhost, const std::string& name) override {
    return tarry::losses_to_policy(core_, vhost, name);
  }

  SettingNames settings_of(const std::string& vhost_name, const std::string& queue) override {
    const std::shared_lock lock(core_.registry.mutex);
    const auto vhost = core_.registry.find_vhost(vhost_name);
    const auto entry = vhost ? vhost->find_queue(meant_queue(*vhost, queue)) : nullptr;
    return entry ? settings_in_effect(*vhost, core_.registry, *entry) : SettingNames();
  }

  Result<Protection, PeerError> plan_protection(const Login& login,
                                                const ProtectRequest& request) override {
    auto plan = draft_protection(core_, request);
    if (!plan) return plan;
    const auto rule = prepare_retry_rule(core_, plan->rule);
    if (!rule) return rule.error();
    if (auto valid = check_target(login, **rule); !valid) {
      PeerError error = valid.error();
      if (error.code == reply::access_refused)
        error.text += "; name a dead_letter_queue on which you have all permissions";
      return error;
    }
    survey_protection(core_, **rule, *plan);
    plan->losses = losses_by(*rule);
    return plan;
  }

  void put(const Login& login, RetryRuleInfo info, Answer<bool> answer) override {
    const auto rule = prepare_retry_rule(core_, std::move(info));
    if (!rule) return answer(rule.error());
    if (auto valid = check_target(login, **rule); !valid) return answer(valid.error());
    const auto store = [this, checked = *rule, answer](const Result<void, PeerError>& ready) {
      if (!ready) return answer(ready.error());
      put_rules(core_, checked->info.vhost, {{}, {}, {checked}}, answer);
    };
    const auto& target = (*rule)->info.settings.dead_letter_queue;
    if (!target) return store({});
    provide_dead_letter_queue(core_, login, (*rule)->info.vhost, *target, store);
  }

  void remove(std::string vhost, std::string name, Answer<void> answer) override {
    delete_retry_rule(core_, vhost, name, std::move(answer));
  }

 private:
  SettingLosses losses_by(const SharedRetryRule& rule) const {
    RuleChange change;
    change.put.put(rule);
    return tarry::losses_by(core_, rule->info.vhost, change);
  }

  Result<SharedRetryRule, PeerError> check(RetryRuleInfo info) const {
    auto rule = check_retry_rule(std::move(info));
    if (rule && too_slow_on_names(core_.registry, (*rule)->info.vhost, (*rule)->pattern))
      return bad_request("pattern: " + PatternScan::too_slow((*rule)->info.pattern));
    return rule;
  }

  Result<void, PeerError> check_target(const Login& login, const RetryRule& rule) const {
    const RetryRuleInfo& info = rule.info;
    const auto& target = info.settings.dead_letter_queue;
    if (!target) return {};
    const std::shared_lock lock(core_.registry.mutex);
    const auto vhost = core_.registry.find_vhost(info.vhost);
    if (!vhost) return no_vhost(info.vhost);
    // A change of the other settings sends no dead letter anywhere new.
    if (const auto old = vhost->retry_rules.find(info.name);
        old && old->spares(*target) && old->info.pattern == info.pattern &&
        old->info.priority == info.priority && old->info.apply_to == info.apply_to &&
        old->info.except == info.except)
      return {};
    return check_dead_letter_queue(*vhost, &login, *target,
                                   queue_leading_to(*vhost, *target, *target, &rule));
  }

  Core& core_;
};

}  // namespace

std::shared_ptr<RetryRuleOperations> make_retry_rule_manager(Core& core) {
  return std::make_shared<RetryRuleManager>(core);
}

}  // namespace tarry
