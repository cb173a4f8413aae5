#include "broker/management/lost_settings.h"

#include "broker/policy/dead_letter_way.h"
#include "broker/policy/queue_flow.h"
#include "broker/policy/queue_retry.h"
#include "broker/policy/work_queues.h"
#include "broker/registry/registry_reader.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

/// Returns what all names begin with that the changed rules match, before or after the change.
std::string common_prefix(const Vhost& vhost, const RuleChange& change) {
  std::optional<std::string> common;
  const auto add = [&](const SharedRetryRule& rule) {
    if (!rule) return;
    const std::string_view prefix = rule->pattern.prefix();
    if (!common) common = prefix;
    common->erase(std::ranges::mismatch(*common, prefix).in1, common->end());
  };
  add(vhost.retry_rules.find(change.removed));
  for (const auto& [name, rule] : change.put) {
    add(rule);
    add(vhost.retry_rules.find(name));
  }
  return common.value_or("");
}

}  // namespace

SettingNames settings_in_effect(const Vhost& vhost, const Registry& registry,
                                const QueueEntry& entry) {
  SettingNames names;
  const RetryInfo info = retry_info(registry, vhost, entry);
  if (entry.flow().protection) names.insert("protection");
  if (!info.dead_letter_queue.empty()) names.insert(std::string(kDeadLetterQueueKey));
  if (info.enabled) {
    names.insert("retries");
    RetryOverride named =
        with_fallback(with_fallback(info.changes, info.declared), info.rule_settings);
    // Another schedule takes nothing away.
    named.min_ms = named.multiplier = std::nullopt;
    named.delays = {};
    named.dead_letter_queue.reset();
    for (const auto& [name, value] : retry_values_of(named).entries) names.insert(name);
  }
  for (const auto& [name, value] : merge_flow(entry.identity(), entry).values.entries) {
    if (value.boolean() != false && value.to_text() != "none") names.insert(name);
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

SettingLosses losses_by(const Core& core, std::string_view vhost_name, const RuleChange& change) {
  SettingLosses losses;
  RegistryReader reader(core);
  const auto vhost = core.registry.find_vhost(vhost_name);
  if (!vhost || vhost->retry_rules.empty()) return losses;
  reader.each_queue_by_name(*vhost, common_prefix(*vhost, change), [&](const QueueEntry& entry) {
    const QueueFlow& flow = entry.flow();
    if (!entry.retry_rule && !flow.rule && entry.rule_target->rule.empty()) return;
    const ChosenRules next = choose_rules(*vhost, ruled_queue(entry), &change);
    if (next.retries == entry.retry_rule && next.flow == flow.rule &&
        next.protection == flow.protection && (next.letters || entry.rule_target->rule.empty()))
      return;
    QueueEntry trial;
    try_rules(entry, next, trial);
    const std::string lost = lost_settings(settings_in_effect(*vhost, core.registry, entry),
                                           settings_in_effect(*vhost, core.registry, trial));
    if (!lost.empty()) losses[lost].add(entry.identity().name);
  });
  return losses;
}

SettingLosses losses_to_policy(const Core& core, std::string_view vhost_name,
                               std::string_view policy) {
  SettingLosses losses;
  RegistryReader reader(core);
  const auto vhost = core.registry.find_vhost(vhost_name);
  if (!vhost) return losses;
  reader.each_queue_by_name(*vhost, "", [&](const QueueEntry& entry) {
    const bool has_queue =
        entry.retry_override->dead_letter_queue || !entry.rule_target->queue.empty();
    if (has_queue && *entry.policy == policy && !entry.declared->dead_letter_exchange &&
        dead_letter_way(entry).source.empty())
      losses[std::string(kDeadLetterQueueKey)].add(entry.identity().name);
  });
  return losses;
}

}  // namespace tarry
