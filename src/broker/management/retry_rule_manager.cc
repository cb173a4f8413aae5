#include <algorithm>
#include <array>
#include <deque>
#include <iterator>
#include <unordered_map>
#include <utility>

#include "broker/management/dead_letter_queues.h"
#include "broker/management/managers.h"
#include "broker/management/preview.h"
#include "broker/management/protection.h"
#include "broker/policy/dead_letter_way.h"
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

bool has_rule_name(const SharedRetryRule& rule, std::string_view name) {
  return rule && !rule->is_of_policy() && rule->info.name == name;
}

void add_flow_effect(const Resolved& resolved, const RetryRule& rule, RuleEffect& out) {
  for (const auto& setting : rule.info.flow.entries)
    out.gives_flow |= resolved.flow.find(setting.first) != nullptr;
  for (const QueueSetting& one : resolved.values) {
    if (!one.skipped.empty() && one.is_of_rule && rule.info.flow.find(one.name))
      add_listed(out.skipped, std::string(one.name) + " " + one.skipped, "; ");
  }
}

/// Returns what the rule with this name does to the queue if that has these inputs.
RuleEffect effect_on(const Vhost& vhost, const QueueEntry& entry, const QueueInputs& inputs,
                     std::string_view name) {
  const ChosenRules& rules = *inputs.rules;
  const bool wins_retries = has_rule_name(rules.retries, name);
  RuleEffect out;
  out.fills_gaps = has_rule_name(rules.protection, name) && !wins_retries;
  out.withholds_retries = wins_retries && !gives_retries(*rules.retries);
  if (wins_retries && !out.withholds_retries) {
    out.skipped = inputs.retry_override->disables() ? "its override has the type disabled"
                                                    : retry_rule_obstacle(entry.identity(), inputs);
    out.gives_retries = out.skipped.empty();
    out.asks_for_no_limit = out.gives_retries && asks_for_no_limit(inputs);
  }
  if (has_rule_name(rules.flow, name))
    add_flow_effect(resolve(entry.identity(), inputs), *rules.flow, out);
  const DeadLetterWay way = dead_letter_way(inputs);
  if (has_rule_name(rules.letters, name)) {
    out.gives_target = way.source == "rule";
    out.has_own_exchange = way.source.empty();
  }
  if (!out.gives_retries && !out.gives_target) return out;
  out.dead_letter_obstacle = dead_letter_obstacle(vhost, way);
  out.lacks_exchange = way.exchange == nullptr;
  out.is_own_target = dead_letters_to_itself(vhost, entry, way);
  return out;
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

/// Returns a rule that keeps `rule` from one of its kinds of settings, or null.
const RetryRule* stronger_rule(const ChosenRules& rules, const RetryRule& rule) {
  for (const auto& [winner, competes] : {std::pair(rules.retries.get(), decides_retries(rule)),
                                         std::pair(rules.flow.get(), gives_flow(rule)),
                                         std::pair(rules.letters.get(), gives_target(rule))}) {
    if (competes && winner != &rule) return winner;
  }
  return nullptr;
}

void add_to_preview(const Vhost& vhost, const QueueEntry& entry, const QueueInputs& after,
                    const RetryRule& rule, RetryRulePreview& out) {
  const std::string& queue = entry.identity().name;
  const RuleEffect now = effect_on(vhost, entry, entry, rule.info.name);
  RuleEffect effect = effect_on(vhost, entry, after, rule.info.name);
  if (effect.gives_target) effect.dead_letter_obstacle.clear();  // It would be declared.
  if (const RetryRule* other = stronger_rule(*after.rules, rule);
      other && rule.covers(ruled_queue(entry.identity(), after)))
    out.overruled.push_back({queue, other->is_of_policy() ? other->label() : other->info.name});
  count_effect(queue, effect, out.state);
  if (!effect.gives_retries && (now.gives_retries || (now.covers() && !effect.covers())))
    out.no_longer_covered.push_back(queue);
  if (effect.gives_retries && !rule.info.protects && after.rules->protection)
    out.completed_by_protect.add(queue);
  if (effect.lacks_exchange) out.without_dead_letter_exchange.push_back(queue);
  if (!effect.dead_letter_obstacle.empty())
    out.unroutable.push_back({queue, effect.dead_letter_obstacle});
  if (effect.covers()) out.queues.push_back(queue);
}

void count_ruled_queue(const Vhost& vhost, const QueueEntry& entry, RetryRuleState& state) {
  count_effect(entry.identity().name, effect_on(vhost, entry, entry, state.rule.name), state);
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
    const ChosenRules& rules = *queue.entry->rules;
    const std::array names{name_of(rules.retries), name_of(rules.flow), name_of(rules.letters),
                           name_of(rules.protection)};
    for (const auto* name = names.begin(); name != names.end(); ++name) {
      const auto state = name->empty() ? states.end() : states.find(*name);
      if (state != states.end() && std::find(names.begin(), name, *name) == name)
        count_ruled_queue(vhost, *queue.entry, *state->second);
    }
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
    RuleChange change;
    change.rules.put.put(*checked);
    if (auto valid = check_rule_target(core_, login, rule, change); !valid) return valid.error();
    RetryRulePreview out{{rule.info}};
    const auto add = [&](const QueueAfter& queue) {
      if (queue.entry.identity().type == QueueType::stream) return;
      add_to_preview(queue.vhost, queue.entry, queue.inputs, rule, out);
      add_difference(core_, queue, out.settings);
    };
    if (!each_queue_after(core_, rule.info.vhost, change, add)) return no_vhost(rule.info.vhost);
    return out;
  }

  SettingsPreview losses_by_put(RetryRuleInfo info) override {
    const auto rule = check(std::move(info));
    return rule ? losses_by(*rule) : SettingsPreview();
  }

  SettingsPreview preview_removal(const std::string& vhost, const std::string& name) override {
    RuleChange change;
    change.rules.removed = name;
    return preview_of(core_, vhost, change);
  }

  Result<Protection, PeerError> plan_protection(const Login& login,
                                                const ProtectRequest& request) override {
    auto plan = draft_protection(core_, request);
    if (!plan) return plan;
    const auto rule = prepare_retry_rule(core_, plan->rule);
    if (!rule) return rule.error();
    if (auto valid = check_target(login, *rule); !valid) {
      PeerError error = valid.error();
      if (error.code == reply::access_refused)
        error.text += "; name a dead_letter_queue on which you have all permissions";
      return error;
    }
    survey_protection(core_, **rule, *plan);
    plan->settings = losses_by(*rule);
    return plan;
  }

  void put(const Login& login, RetryRuleInfo info, Answer<bool> answer) override {
    const auto rule = prepare_retry_rule(core_, std::move(info));
    if (!rule) return answer(rule.error());
    if (auto valid = check_target(login, *rule); !valid) return answer(valid.error());
    put_with_target(core_, login, (*rule)->info.vhost, rule->get(), {{}, {}, {*rule}},
                    std::move(answer));
  }

  void remove(std::string vhost, std::string name, Answer<void> answer) override {
    delete_retry_rule(core_, vhost, name, std::move(answer));
  }

 private:
  SettingsPreview losses_by(const SharedRetryRule& rule) const {
    RuleChange change;
    change.rules.put.put(rule);
    return preview_of(core_, rule->info.vhost, change);
  }

  Result<SharedRetryRule, PeerError> check(RetryRuleInfo info) const {
    auto rule = check_retry_rule(std::move(info));
    if (rule && too_slow_on_names(core_.registry, (*rule)->info.vhost, (*rule)->pattern))
      return bad_request("pattern: " + PatternScan::too_slow((*rule)->info.pattern));
    return rule;
  }

  Result<void, PeerError> check_target(const Login& login, const SharedRetryRule& rule) const {
    RuleChange change;
    change.rules.put.put(rule);
    return check_rule_target(core_, login, *rule, change);
  }

  Core& core_;
};

}  // namespace

std::shared_ptr<RetryRuleOperations> make_retry_rule_manager(Core& core) {
  return std::make_shared<RetryRuleManager>(core);
}

}  // namespace tarry
