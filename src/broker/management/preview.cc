#include "broker/management/preview.h"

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

}  // namespace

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

std::string lost_settings(const SettingNames& before, const SettingNames& after) {
  std::string lost;
  for (const std::string& name : before) {
    if (after.contains(name) || (name == "breaker_by" && after.contains("group_by"))) continue;
    add_listed(lost, name);
  }
  return lost;
}

bool each_queue_after(
    const Core& core, std::string_view vhost_name, const RuleChange& change,
    const std::function<void(const Vhost&, const QueueEntry&, const QueueInputs&)>& visit) {
  RegistryReader reader(core);
  const auto vhost = core.registry.find_vhost(vhost_name);
  if (!vhost) return false;
  std::set<std::string> prefixes;
  add_prefixes(vhost->retry_rules, change.rules, prefixes);
  add_prefixes(vhost->policies, change.policies, prefixes);
  add_prefixes(vhost->operator_policies, change.operator_policies, prefixes);
  const std::string* last = nullptr;
  for (const std::string& prefix : prefixes) {
    if (last && prefix.starts_with(*last)) continue;
    last = &prefix;
    reader.each_queue_by_name(*vhost, prefix, [&](const QueueEntry& entry) {
      if (entry.identity().type != QueueType::holding)
        visit(*vhost, entry, inputs_after(*vhost, entry, change));
    });
  }
  return true;
}

void add_difference(const Registry& registry, const QueueEntry& entry, const QueueInputs& inputs,
                    SettingsPreview& out) {
  if (*inputs.rules == *entry.rules) return;
  const std::string& queue = entry.identity().name;
  const Resolved before = registry.resolve(entry.identity(), entry),
                 after = registry.resolve(entry.identity(), inputs);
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

SettingsPreview preview_of(const Core& core, std::string_view vhost, const RuleChange& change,
                           bool in_full) {
  SettingsPreview out;
  each_queue_after(core, vhost, change,
                   [&](const Vhost&, const QueueEntry& entry, const QueueInputs& after) {
                     if (in_full || can_lose(entry) || after.rules->has_rule())
                       add_difference(core.registry, entry, after, out);
                   });
  return out;
}

SettingLosses losses_of(const Core& core, std::string_view vhost, const RuleChange& change) {
  SettingsPreview out;
  each_queue_after(core, vhost, change,
                   [&](const Vhost&, const QueueEntry& entry, const QueueInputs& after) {
                     if (can_lose(entry)) add_difference(core.registry, entry, after, out);
                   });
  return std::move(out.losses);
}

}  // namespace tarry
