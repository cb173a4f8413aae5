// Tries the rule of `protect` on a copy of each queue's entry, and says what is not in effect.
#include "broker/management/protection.h"
#include "broker/policy/dead_letter_way.h"
#include "broker/policy/queue_flow.h"
#include "broker/policy/queue_retry.h"
#include "broker/policy/work_queues.h"
#include "broker/registry/registry_reader.h"
#include "tarrymq/queue/setting_table.h"

namespace tarry {
namespace {

/// Returns the keys of `wanted` for which `actual` has another value or none, with commas.
std::string keys_not_in(const FieldTable& actual, const FieldTable& wanted) {
  std::string keys;
  for (const auto& [key, value] : wanted.entries) {
    const FieldValue* found = actual.find(key);
    if (!found || !found->equivalent(value)) keys += (keys.empty() ? "" : ", ") + key;
  }
  return keys;
}

class ProtectionTrial {
 public:
  ProtectionTrial(const Vhost& vhost, const QueueEntry& entry, const SharedRetryRule& rule,
                  Protection& out)
      : vhost_(vhost), entry_(entry), rule_(rule), out_(out) {}

  void run(const Registry& registry) {
    check_losses();
    if (!rule_->pattern.matches(name_)) return;
    const std::string kind(why_no_work_queue(entry_.identity(), entry_));
    if (!rule_->admits(queue_)) {
      return out_
          .left_out[rule_->spares(name_)    ? Protection::kOwnTarget
                    : rule_->excepts(name_) ? "a target of dead letters, or excepted by hand"
                    : rule_->info.apply_to == kWorkQueues ? kind
                                                          : "of another type"]
          .add(name_);
    }
    if (!kind.empty()) out_.warn(name_, "It is " + kind + ", but the rule includes it.");
    copy_entry();
    const RetryInfo info = retry_info(registry, vhost_, trial_);
    const std::string obstacle(info.changes.disables()
                                   ? "its override has the type disabled"
                                   : retry_rule_obstacle(entry_.identity(), entry_));
    if (!obstacle.empty()) {
      limit("The rule gives it no retries, because " + obstacle + ".");
    } else {
      check_rivals();
      if (chosen_.retries == rule_)
        check_retries(info, registry.effective(entry_.identity(), trial_));
      if (chosen_.flow == rule_) check_flow();
    }
    const bool has_effect = obstacle.empty() && (chosen_.retries == rule_ || chosen_.flow == rule_);
    out_.queues[name_] = has_effect && info.enabled ? degree_ : Protection::Degree::none;
  }

 private:
  void limit(const std::string& sentence) {
    degree_ = Protection::Degree::partial;
    out_.warn(name_, sentence);
  }

  void copy_entry() {
    trial_.handle = entry_.handle;
    trial_.arguments = entry_.arguments;
    trial_.declared = entry_.declared;
    trial_.retry_override = entry_.retry_override;
    trial_.policy = entry_.policy;
    trial_.operator_policy = entry_.operator_policy;
    trial_.definition = entry_.definition;
    trial_.retry_rule = chosen_.retries;
    if (chosen_.letters) trial_.rule_target = SharedValue(target_of(vhost_, *chosen_.letters));
  }

  void check_losses() {
    const ChosenRules now = choose_rules(vhost_, queue_);
    for (const auto kind : {&ChosenRules::retries, &ChosenRules::flow, &ChosenRules::letters}) {
      const SharedRetryRule &old = now.*kind, &next = chosen_.*kind;
      if (!old || old == next || (old->info.name == rule_->info.name && rule_->covers(queue_)))
        continue;
      if (!next) {
        out_.warn(name_, "Rule '" + old->info.name + "' no longer applies to it.");
        return;
      }
      FieldTable had =
          kind == &ChosenRules::flow ? old->info.flow : retry_values_of(old->info.settings);
      std::erase_if(had.entries, [&](const auto& one) {
        return (one.first == kDeadLetterQueueKey) != (kind == &ChosenRules::letters);
      });
      // An earlier release has made a policy for that rule's dead-letter queue.
      if (had.empty()) had.set(kDeadLetterQueueKey, FieldValue::text(""));
      const std::string lost = keys_not_in(values_of(next == rule_ ? out_.rule : next->info), had);
      if (!lost.empty())
        out_.warn(name_, "It loses these values of rule '" + old->info.name + "': " + lost + ".");
    }
  }

  void check_rivals() {
    std::map<std::string, std::string> parts;  // by the rule that decides them
    const auto note = [&](const SharedRetryRule& winner, const std::string& part) {
      if (!winner || winner == rule_) return;
      std::string& text = parts[winner->info.name];
      text += (text.empty() ? "" : ", ") + part;
    };
    note(chosen_.retries, "the retries");
    note(chosen_.letters, "the dead-letter queue");
    note(chosen_.flow, "the breaker and the other flow settings");
    for (const auto& [rival, text] : parts)
      limit("Rule '" + rival + "' decides " + text +
            ". To change that, protect that rule's pattern.");
    if (flow_settings_of(rule_->info.flow).retry_rejected &&
        !flow_settings_of(chosen_.flow->info.flow).retry_rejected)
      limit(
          "A rejection without requeue is dead-lettered at once. Give --framework to the pattern "
          "'" +
          chosen_.flow->info.pattern + "' too.");
  }

  void check_retries(const RetryInfo& info, const QueueSettings& settings) {
    for (const std::string& warning : info.warnings) limit(warning);
    if (const auto keys = keys_not_in(values_of(rule_->info), retry_values_of(info.changes));
        !keys.empty())
      limit("Its retry override takes precedence with: " + keys + ".");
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
    if ((settings.max_length || settings.max_length_bytes) && !entry_.stream_source() &&
        settings.overflow == Overflow::drop_head)
      limit("Its length limit pushes out the oldest messages if an outage fills it.");
  }

  void check_flow() {
    FlowValues wanted = rule_->info.flow;
    const MergedFlow merged =
        merge_flow(entry_.identity(), entry_, true, entry_.flow().changes, rule_.get());
    for (const auto& [key, reason] : merged.skipped) {
      limit("The setting " + (key->name + (" " + reason)) + ".");
      wanted.erase(key->name);
    }
    if (merged.has_groups()) wanted.erase("breaker_by");  // Groups have breakers too.
    if (const std::string keys = keys_not_in(merged.values, wanted); !keys.empty())
      limit("Its arguments or its flow override take precedence with: " + keys + ".");
  }

  const Vhost& vhost_;
  const QueueEntry& entry_;
  const SharedRetryRule& rule_;
  Protection& out_;
  const std::string& name_ = entry_.identity().name;
  const RuledQueue queue_ = ruled_queue(entry_);
  const ChosenRules chosen_ = choose_rules(vhost_, queue_, rule_);
  QueueEntry trial_;
  Protection::Degree degree_ = Protection::Degree::full;
};

}  // namespace

void survey_protection(const Core& core, const RetryRule& rule, Protection& out) {
  // The schedule is spelt out, so that a lower limit is a deviation and its own cap is none.
  RetryRule spelt = rule;
  RetryOverride& settings = spelt.info.settings;
  settings.limit = settings.limit.value_or(with_override({}, settings).default_limit());
  if (const auto schedule = retry_schedule(with_override({}, settings), *settings.limit);
      settings.delays && !schedule.delays_ms.empty())
    settings.delays = RetryDelays(schedule.delays_ms);
  const auto tried = std::make_shared<const RetryRule>(std::move(spelt));
  RegistryReader reader(core);
  const auto vhost = core.registry.find_vhost(rule.info.vhost);
  if (!vhost) return;
  const bool moves = out.before && out.before->pattern != rule.info.pattern;
  reader.each_queue_by_name(
      *vhost, moves ? "" : rule.pattern.prefix(), [&](const QueueEntry& entry) {
        const QueueIdentity& queue = entry.identity();
        if (queue.type == QueueType::stream && rule.pattern.matches(queue.name))
          out.left_out[Protection::kStream].add(queue.name);
        if (queue.type != QueueType::stream && queue.type != QueueType::holding)
          ProtectionTrial(*vhost, entry, tried, out).run(core.registry);
      });
}

}  // namespace tarry
