#include "broker/management/preview.h"

#include "broker/definitions/risks.h"
#include "broker/registry/registry_reader.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

/// Adds what the names begin with that the changed rules match, before or after the change.
template <class Rule>
void add_prefixes(const RuleSet<Rule>& present, const RuleChange::Edit<Rule>& edit,
                  std::set<std::string>& prefixes) {
  const auto add = [&](const std::shared_ptr<const Rule>& rule) {
    if (rule) prefixes.emplace(rule->pattern.prefix());
  };
  add(present.find(edit.removed));
  for (const auto& [name, rule] : edit.put) {
    add(rule);
    add(present.find(name));
  }
}

bool can_lose(const QueueInputs& inputs) {
  return inputs.rules->has_rule() || inputs.retry_override->dead_letter_queue;
}

void add_change(const std::string& queue, const QueueSetting* before, const QueueSetting* after,
                SettingsPreview& out) {
  if (before && after && before->value.equivalent(after->value)) return;
  std::string key((before ? before : after)->name);
  for (const QueueSetting* one : {before, after}) {
    key += '\0';
    if (one)
      key += one->value.to_text() + '\0' + std::string(one->source_word()) + one->source_name;
  }
  if (out.changes.size() >= SettingsPreview::kChangesMax && !out.changes.contains(key)) {
    out.is_cut = true;
    return;
  }
  SettingChange& change = out.changes[key];
  if (before) change.before = *before;
  if (after) change.after = *after;
  change.queues.add(queue);
}

/// Returns those settings in effect whose loss is reported (flow-spec 4).
SettingNames losable_settings(const Resolved& resolved) {
  SettingNames names;
  if (resolved.settings.retry_enabled) names.insert("retries");
  for (const QueueSetting& one : resolved.values) {
    if (!one.is_in_effect() || one.source == QueueSetting::Source::default_) continue;
    // Another schedule takes nothing away.
    const bool is_of_retries = resolved.settings.retry_enabled &&
                               find_setting(kRetryRows, one.name) && one.name != "min" &&
                               one.name != "multiplier" && one.name != "delays";
    const bool is_of_flow = find_setting(kFlowRows, one.name) && one.value.boolean() != false &&
                            one.value.to_text() != "none";
    if (is_of_retries || is_of_flow || one.name == kProtection || one.name == kDeadLetterQueueKey)
      names.emplace(one.name);
  }
  return names;
}

/// Returns the dead-letter queues that nothing names any more after the change.
std::set<std::string> released_targets(const Vhost& vhost, const RuleChange& change) {
  std::set<std::string> released, kept;
  const auto add = [](const SharedRetryRule& rule, std::set<std::string>& to) {
    if (rule && gives_target(*rule)) to.insert(*rule->info.settings.dead_letter_queue);
  };
  const auto sort = [&](const auto& present, const auto& edit, auto rule_of) {
    for (const auto& [name, one] : present)
      add(rule_of(one), name == edit.removed || edit.put.find(name) ? released : kept);
    for (const auto& [name, one] : edit.put) add(rule_of(one), kept);
  };
  if (vhost.rule_targets.empty()) return released;
  sort(vhost.retry_rules, change.rules, [](const SharedRetryRule& rule) { return rule; });
  sort(vhost.policies, change.policies, [](const SharedPolicy& policy) { return policy->rule; });
  std::erase_if(released, [&](const std::string& name) {
    return kept.contains(name) || vhost.override_sources.contains(name);
  });
  return released;
}

/// Notes which policy the queue has before and after, if the changed one has to do with it.
void add_choice(const QueueEntry& entry, const RuleChange::Edit<Policy>& edit,
                const SharedPolicy& before, const SharedPolicy& after, SettingsPreview& out) {
  const QueueIdentity& identity = entry.identity();
  const auto applies = [&](const Policy& policy) {
    return policy_applies(policy.info, policy_target(identity.type));
  };
  if (before == after && !edit.put.winner(identity.name, applies)) return;
  std::pair<std::string, std::string> names(name_of(before), name_of(after));
  if (out.choices.size() < NamedQueues::kNamesMax || out.choices.contains(names))
    out.choices[std::move(names)].add(identity.name);
}

}  // namespace

std::string lost_settings(const SettingNames& before, const SettingNames& after) {
  std::string lost;
  for (const std::string& name : before) {
    if (after.contains(name) || (name == "breaker_by" && after.contains("group_by"))) continue;
    add_listed(lost, name);
  }
  return lost;
}

bool each_queue_after(const Core& core, std::string_view vhost_name, const RuleChange& change,
                      const std::function<void(const QueueAfter&)>& visit) {
  RegistryReader reader(core);
  const auto vhost = core.registry.find_vhost(vhost_name);
  if (!vhost) return false;
  const std::set<std::string> released = released_targets(*vhost, change);
  std::set<std::string> prefixes = released;
  add_prefixes(vhost->retry_rules, change.rules, prefixes);
  add_prefixes(vhost->policies, change.policies, prefixes);
  add_prefixes(vhost->operator_policies, change.operator_policies, prefixes);
  const std::string* last = nullptr;
  for (const std::string& prefix : prefixes) {
    if (last && prefix.starts_with(*last)) continue;
    last = &prefix;
    reader.each_queue_by_name(*vhost, prefix, [&](const QueueEntry& entry) {
      if (entry.identity().type == QueueType::holding) return;
      visit({*vhost, entry, inputs_after(*vhost, entry, change),
             released.contains(entry.identity().name)});
    });
  }
  return true;
}

void add_difference(const Core& core, const QueueAfter& of, SettingsPreview& out) {
  const auto& [vhost, entry, inputs, is_released] = of;
  const bool releases_messages = is_released && entry.handle->figures()[Figure::ready] > 0;
  if (*inputs.rules == *entry.rules && *inputs.retry_override == *entry.retry_override &&
      *inputs.flow_override == *entry.flow_override && !releases_messages)
    return;
  const Registry& registry = core.registry;
  const std::string& queue = entry.identity().name;
  const Resolved before = registry.resolve(entry.identity(), entry);
  const Resolved after =
      is_released ? resolve(entry.identity(), inputs,
                            {registry.stores_every_job, false, registry.consumer_timeout_ms})
                  : registry.resolve(entry.identity(), inputs);
  add_risks(core, entry, vhost, before.settings, after.settings, out.risks);
  if (const std::string lost = lost_settings(losable_settings(before), losable_settings(after));
      !lost.empty())
    out.losses[lost].add(queue);
  for (const QueueSetting& one : before.values) {
    if (one.is_in_effect()) add_change(queue, &one, after.find(one.name), out);
  }
  for (const QueueSetting& one : after.values) {
    if (one.is_in_effect() && !before.find(one.name)) add_change(queue, nullptr, &one, out);
    if (!one.skipped.empty() && one.is_of_rule && one.source != QueueSetting::Source::rule)
      out.skipped[std::string(one.name) + " " + one.skipped].add(queue);
  }
}

void add_preview(const Core& core, std::string_view vhost, const RuleChange& change, bool in_full,
                 SettingsPreview& out) {
  each_queue_after(core, vhost, change, [&](const QueueAfter& queue) {
    const ChosenRules &before = *queue.entry.rules, &after = *queue.inputs.rules;
    if (in_full) {
      add_choice(queue.entry, change.policies, before.policy, after.policy, out);
      add_choice(queue.entry, change.operator_policies, before.operator_policy,
                 after.operator_policy, out);
    }
    const QueueFigures& figures = queue.entry.handle->figures();
    if (in_full || can_lose(queue.entry) || after.has_rule() ||
        figures[Figure::ready] + figures[Figure::delayed] + figures[Figure::unacked] > 0)
      add_difference(core, queue, out);
  });
}

SettingsPreview preview_of(const Core& core, std::string_view vhost, const RuleChange& change,
                           bool in_full) {
  SettingsPreview out;
  add_preview(core, vhost, change, in_full, out);
  return out;
}

SettingsPreview preview_of(const Core& core, const QueueEntry& entry, const QueueInputs& inputs) {
  const Vhost& vhost = *core.registry.find_vhost(entry.identity().vhost);
  SettingsPreview out;
  add_difference(core, {vhost, entry, inputs}, out);
  const auto& target = entry.retry_override->dead_letter_queue;
  if (!target || target == inputs.retry_override->dead_letter_queue) return out;
  const auto* sources = find_in(vhost.override_sources, *target);
  const auto queue = vhost.find_queue(*target);
  if (queue && sources && sources->size() == 1 && !vhost.rule_targets.contains(*target))
    add_difference(core, {vhost, *queue, static_cast<const QueueInputs&>(*queue), true}, out);
  return out;
}

}  // namespace tarry
