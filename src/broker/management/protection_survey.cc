// Tries the rule of `protect` on a copy of each queue's inputs, and says what is not in effect.
#include "broker/management/protection.h"
#include "broker/policy/protected_queue.h"
#include "broker/policy/retry_info.h"
#include "broker/policy/rule_choice.h"
#include "broker/policy/work_queues.h"
#include "broker/registry/registry_reader.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

/// Returns the keys of `wanted` for which `actual` has another value or none, with commas.
std::string keys_not_in(const FieldTable& actual, const FieldTable& wanted) {
  std::string keys;
  for (const auto& [key, value] : wanted.entries) {
    const FieldValue* found = actual.find(key);
    if (!found || !found->equivalent(value)) add_listed(keys, key);
  }
  return keys;
}

class ProtectionTrial {
 public:
  ProtectionTrial(const Vhost& vhost, const QueueEntry& entry, const RuleChange& change,
                  Protection& out)
      : vhost_(vhost),
        entry_(entry),
        rule_(change.rules.put.begin()->second),
        out_(out),
        trial_(inputs_after(vhost, entry, change)) {}

  void run(const Registry& registry) {
    const std::string reason(rule_->why_left_out(ruled_queue(entry_.identity(), entry_)));
    if (!reason.empty()) return out_.left_out[reason].add(name_);
    const RetryInfo info = retry_info(registry, vhost_, entry_, trial_);
    const Resolved resolved = registry.resolve(entry_.identity(), trial_);
    const std::string obstacle(info.changes.disables()
                                   ? "its override has the type disabled"
                                   : retry_rule_obstacle(entry_.identity(), entry_));
    if (!obstacle.empty()) {
      limit("The rule gives it no retries, because " + obstacle + ".");
    } else {
      check_own_loop();
      check_rivals();
      if (chosen_.retries == rule_) check_retries(info, resolved.settings);
      if (chosen_.flow == rule_ || chosen_.protection == rule_) check_flow(resolved);
    }
    const bool has_effect =
        obstacle.empty() &&
        (chosen_.retries == rule_ || chosen_.flow == rule_ || chosen_.protection == rule_);
    out_.queues[name_] = has_effect && info.enabled ? degree_ : Protection::Degree::none;
  }

 private:
  void limit(const std::string& sentence) {
    degree_ = Protection::Degree::partial;
    out_.warn(name_, sentence);
  }

  void check_own_loop() {
    if (rule_->info.flow.find("retry_rejected") && keeps_own_retry_loop(vhost_, entry_, trial_))
      out_.warn(name_,
                "It has a retry loop of its own, which a rejection without requeue still enters. "
                "flow_set --retry-rejected would replace that.");
  }

  void check_rivals() {
    const ChosenRules& now = *entry_.rules;
    // These go by whether a policy or a rule decides them, and by its name.
    std::map<std::pair<bool, std::string>, std::string> parts;
    std::set<std::string> beaten;
    const auto note = [&](SharedRetryRule ChosenRules::*kind, const std::string& part) {
      const SharedRetryRule &winner = chosen_.*kind, &old = now.*kind;
      if (winner == rule_ && old && old->info.name != rule_->info.name &&
          std::ranges::count(out_.based_on, old->info.name) == 0)
        beaten.insert(old->info.name);
      if (!winner || winner == rule_ || part.empty()) return;
      add_listed(parts[{winner->is_of_policy(), winner->info.name}], part);
    };
    note(&ChosenRules::retries, "the retries");
    note(&ChosenRules::letters, "the dead-letter queue");
    note(&ChosenRules::flow, chosen_.protection == rule_
                                 ? keys_not_in(chosen_.flow_values(), rule_->info.flow)
                                 : "the breaker and the other flow settings");
    for (const auto& [rival, text] : parts) {
      limit(rival.first ? "Policy '" + rival.second + "' decides " + text + "."
                        : "Rule '" + rival.second + "' decides " + text +
                              ". To change that, protect that rule's pattern.");
    }
    for (const std::string& rival : beaten)
      out_.warn(name_, "This rule takes the place of rule '" + rival + "'.");
    if (flow_settings_of(rule_->info.flow).retry_rejected &&
        !flow_settings_of(chosen_.flow_values()).retry_rejected)
      limit(
          "A rejection without requeue is dead-lettered at once. Give --framework to the pattern "
          "'" +
          (chosen_.protection && chosen_.protection != rule_ ? chosen_.protection : chosen_.flow)
              ->info.pattern +
          "' too.");
  }

  void check_retries(const RetryInfo& info, const QueueSettings& settings) {
    for (const std::string& warning : info.warnings) limit(warning);
    if (const auto keys = keys_not_in(values_of(rule_->info), retry_values_of(info.changes));
        !keys.empty())
      limit("Its retry override takes precedence with: " + keys + ".");
    if (asks_for_no_limit(entry_) && !info.changes.limit)
      limit("It has the delivery limit -1, so a message that always fails may never be given up.");
    if (info.effective.type == RetryType::failed) limit("Its type failed delays no basic.nack.");
    if (info.effective.type == RetryType::returned)
      limit("Its type returned delays no basic.reject.");
    // The rule's own dead-letter queue is about to be declared.
    if (!info.dead_letter_obstacle.empty() && !rule_->spares(info.dead_letter_queue))
      limit("Its dead letters reach no queue, because " + info.dead_letter_obstacle + ".");
    if (entry_.identity().auto_delete || settings.expires_ms)
      limit(
          "It is auto-delete or expires, so it can vanish with its messages when its workers "
          "stop.");
    else if (!entry_.identity().durable)
      limit("It is not durable, so a restart of the broker loses its messages.");
    else if (!settings.stores_every_message && !stores_every_message(entry_.identity().type))
      out_.warn(name_,
                "The setting store_every_job is off, so a restart of the broker loses its messages "
                "unless they are persistent. Many clients send transient ones by default.");
    if ((settings.max_length || settings.max_length_bytes) && !entry_.stream_source() &&
        settings.overflow == Overflow::drop_head)
      limit(
          std::string("Its length limit pushes out the oldest messages if an outage fills it.") +
          (settings.dead_letters_only_failures ? " Those that have not failed are not kept." : ""));
  }

  void check_flow(const Resolved& resolved) {
    FlowValues wanted = chosen_.flow_values();
    for (const auto& [key, reason] : resolved.skipped_flow()) {
      limit("The setting " + (key->name + (" " + reason)) + ".");
      wanted.erase(key->name);
    }
    if (resolved.has_groups()) wanted.erase("breaker_by");  // Groups have breakers too.
    if (const std::string keys = keys_not_in(resolved.flow, wanted); !keys.empty())
      limit("Its arguments or its flow override take precedence with: " + keys + ".");
  }

  const Vhost& vhost_;
  const QueueEntry& entry_;
  const SharedRetryRule& rule_;
  Protection& out_;
  const std::string& name_ = entry_.identity().name;
  const QueueInputs trial_;
  const ChosenRules& chosen_ = *trial_.rules;
  Protection::Degree degree_ = Protection::Degree::full;
};

}  // namespace

void survey_protection(const Core& core, const RetryRule& rule, Protection& out) {
  // The schedule is spelt out, so that a lower limit is a deviation and its own cap is none.
  RetryRuleInfo spelt = rule.info;
  const auto compiled = [&] {
    return std::make_shared<const RetryRule>(RetryRule{spelt, rule.pattern, rule.clues});
  };
  RetryOverride& settings = spelt.settings;
  settings.limit = settings.limit.value_or(with_override({}, settings).default_limit());
  if (const auto schedule = retry_schedule(with_override({}, settings), *settings.limit);
      settings.delays && !schedule.delays_ms.empty())
    settings.delays = RetryDelays(schedule.delays_ms);
  RuleChange change, beside_own_delays;
  change.rules.put.put(compiled());
  // Unless the rule names a limit, that of a queue with its own delays follows from those.
  settings.limit = rule.info.settings.limit;
  beside_own_delays.rules.put.put(compiled());
  RegistryReader reader(core);
  const auto vhost = core.registry.find_vhost(rule.info.vhost);
  if (!vhost) return;
  reader.each_queue_by_name(*vhost, rule.pattern.prefix(), [&](const QueueEntry& entry) {
    const QueueIdentity& queue = entry.identity();
    if (queue.type == QueueType::holding || !rule.pattern.matches(queue.name)) return;
    if (queue.type == QueueType::stream) return out.left_out[kStreamQueue].add(queue.name);
    const bool has_own = has_own_retries(queue, entry);
    ProtectionTrial(*vhost, entry, has_own ? beside_own_delays : change, out).run(core.registry);
  });
}

}  // namespace tarry
