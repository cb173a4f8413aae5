// Turns the delayed-retry-* keys of imported policies into retry rules (retry-spec 7).
#include <algorithm>
#include <map>

#include "broker/core.h"
#include "broker/definitions/imported_policies.h"
#include "broker/wording.h"
#include "tarrymq/queue/setting_table.h"

namespace tarry {
namespace {

constexpr std::string_view kPolicyRetryPrefix = "delayed-retry-";

/// `name` is that of the queue argument.
Result<void, std::string> set_by_argument(RetryOverride& out, const std::string& name,
                                          const FieldValue& value) {
  const SettingKey* key = find_setting(kRetryRows, name, &SettingKey::argument);
  if (!key) return std::string("there is no such retry setting");
  FieldTable values = retry_values_of(out);
  values.set(key->name, value);
  const auto read = read_settings(kRetryRows, values, &SettingKey::name);
  if (!read) return read.error().text;
  out = retry_override_of(*read);
  return {};
}

/// RabbitMQ has no multiplier, and has no retries without a type. Other keys are LavinMQ's or ours.
bool has_keys_of_rabbitmq(const FilePolicy& policy) {
  const RetryOverride& keys = policy.retries;
  if (keys.multiplier || keys.delays || policy.origin == FileOrigin::lavinmq) return false;
  return keys.type || (policy.origin == FileOrigin::rabbitmq_4_3 && !keys.empty());
}

bool follows_rabbitmq(const FilePolicy* policy) {
  return policy != nullptr && is_foreign(policy->origin) && has_keys_of_rabbitmq(*policy);
}

RetryOverride no_retries() {
  RetryOverride settings;
  settings.type = "disabled";
  return settings;
}

/// Without a maximum, RabbitMQ's delay does not grow.
RetryOverride as_in_rabbitmq(RetryOverride keys) {
  if (!keys.type || keys.disables() || !keys.min_ms) return no_retries();
  if (!keys.max_ms) keys.max_ms = keys.min_ms;
  return keys;
}

std::optional<int64_t> limit_in(const FieldTable& table, std::string_view key) {
  const FieldValue* limit = table.find(key);
  return limit ? limit->integer() : std::nullopt;
}

bool means_no_limit(std::optional<int64_t> limit, bool by_default) {
  return limit ? *limit == -1 : by_default;
}

RetryOverride rule_settings(const FilePolicy& policy) {
  RetryOverride keys = policy.retries;
  if (has_keys_of_rabbitmq(policy)) keys = as_in_rabbitmq(keys);
  if (!keys.has_first_delay() || keys.disables()) return no_retries();
  // Any other limit stays in the policy, where it replaces the default.
  if (means_no_limit(limit_in(policy.kept, "delivery-limit"), policy.retries_without_limit))
    keys.limit = kEndlessLimit;
  return keys;
}

/// Only RabbitMQ's quorum queues delay messages.
PolicyTargets retry_targets(const FilePolicy& policy) {
  const bool only_quorum = follows_rabbitmq(&policy);
  return policy.is_refused ? 0
                           : policy.targets & (only_quorum ? kOnQuorum : kOnClassic | kOnQuorum);
}

std::optional<uint64_t> lower_of(std::optional<uint64_t> a, std::optional<uint64_t> b) {
  return a && b ? std::min(a, b) : std::max(a, b);
}

/// Returns the settings that RabbitMQ makes of a quorum queue's arguments and two policies.
RetryOverride merged_by_rabbitmq(const FileQueue& queue, const RetryOverride& declared) {
  RetryOverride keys;
  for (const SharedFilePolicy& policy : queue.policies) {
    if (!policy) continue;
    if (policy->retries.type) keys.type = policy->retries.type;
    keys.min_ms = std::max(keys.min_ms, policy->retries.min_ms);
    keys.max_ms = lower_of(keys.max_ms, policy->retries.max_ms);
  }
  if (!keys.type) keys.type = declared.type;
  keys.min_ms = lower_of(keys.min_ms, declared.min_ms);
  keys.max_ms = lower_of(keys.max_ms, declared.max_ms);
  return as_in_rabbitmq(keys);
}

class RetryConverter {
 public:
  RetryConverter(const Core& core, const FileVhost& vhost, Definitions& all)
      : core_(core), vhost_(vhost), all_(all) {}

  void convert() && {
    add_rules(vhost_.policies[0], 0);
    // An operator's keys win, so those rules stand above all others.
    int64_t top = INT32_MIN, bottom = INT32_MAX;
    for (const auto& [name, rule] : rules_) top = std::max(top, rule->info.priority);
    for (const SharedFilePolicy& policy : vhost_.policies[1])
      bottom = std::min(bottom, in_range(policy->info.priority));
    add_rules(vhost_.policies[1], rules_.empty() ? 0 : in_range(top) + 1 - bottom);
    for (const FileQueue& queue : vhost_.queues) {
      if (queue.here != PolicyTarget::stream) fit(queue);
    }
    for (const auto& [name, rule] : rules_) report(*rule, *sources_.at(name), covered_[name]);
    if (overridden_.empty()) return;
    all_.notes.push_back("vhost '" + vhost_.name + "': a retry override keeps the delays and the " +
                         "limit of the old broker for " + queues_in_words(overridden_));
  }

 private:
  static int64_t in_range(int64_t priority) {
    return std::clamp<int64_t>(priority, INT32_MIN, INT32_MAX);
  }

  void add_rules(const std::vector<SharedFilePolicy>& policies, int64_t raise) {
    // An operator policy without retries leaves those of an ordinary policy in force.
    const bool may_add_shields = rules_.empty();
    std::vector<const FilePolicy*> retrying;
    for (const SharedFilePolicy& policy : policies) {
      if (!rule_settings(*policy).disables()) retrying.push_back(policy.get());
    }
    for (const SharedFilePolicy& policy : policies) {
      const RetryOverride settings = rule_settings(*policy);
      PolicyTargets targets = retry_targets(*policy);
      if (settings.disables() && !policy->retries.disables()) {
        PolicyTargets shielded = 0;
        for (const FilePolicy* weak : retrying) {
          if (may_add_shields && may_shield(*policy, *weak, targets))
            shielded |= retry_targets(*weak);
        }
        targets &= shielded;
      }
      if (targets != 0) {
        add_rule(*policy, settings, targets, in_range(in_range(policy->info.priority) + raise));
      } else if (!policy->retries.empty() && !policy->is_refused) {
        all_.notes.push_back(policy->label +
                             ": its delayed-retry-* keys become no retry rule, because " +
                             (settings.disables() ? "they lack a type or a first delay"
                                                  : "it applies to no queue that can use them"));
      }
    }
  }

  SharedRetryRule present_rule(const std::string& name) const {
    const std::shared_lock lock(core_.registry.mutex);
    const auto vhost = core_.registry.find_vhost(vhost_.name);
    return vhost ? vhost->retry_rules.find(name) : nullptr;
  }

  void add_rule(const FilePolicy& policy, const RetryOverride& settings, PolicyTargets targets,
                int64_t priority) {
    RetryRuleInfo rule{vhost_.name, (policy.for_operators ? "operator." : "") + policy.info.name,
                       policy.info.pattern, priority, settings};
    if (targets != (kOnClassic | kOnQuorum))
      rule.apply_to = targets == kOnQuorum ? "quorum_queues" : "classic_queues";
    SharedRetryRule present = present_rule(rule.name);
    const auto is_in_file = [&] {
      return rules_.find(rule.name) || std::ranges::any_of(all_.retry_rules, [&](const auto& one) {
               return one.vhost == rule.vhost && one.value.name == rule.name;
             });
    };
    // A rule for other queues is somebody else's, and a shield is no reason to end retries.
    if (is_in_file() || (present && (present->info.pattern != rule.pattern ||
                                     (policy.retries.empty() && gives_retries(*present))))) {
      rule.name += ".policy";
      present = present_rule(rule.name);
    }
    if (present) {  // A policy cannot have said anything about these.
      rule.settings.dead_letter_queue = present->info.settings.dead_letter_queue;
      rule.flow = present->info.flow;
    }
    sources_[rule.name] = &policy;
    rules_.put(std::make_shared<const RetryRule>(RetryRule{rule, policy.pattern, policy.clues}));
  }

  /// Gives the queue an override if its arguments and its rule differ from what it had there.
  void fit(const FileQueue& queue) {
    const QueueType type =
        queue.here == PolicyTarget::quorum_queue ? QueueType::quorum : QueueType::classic;
    const SharedRetryRule rule = rules_.winner(queue.name(), [&](const RetryRule& one) {
      return one.admits({queue.name(), type, true});
    });
    const bool by_rabbitmq = follows_rabbitmq(queue.policies[0].get()) ||
                             follows_rabbitmq(queue.policies[1].get()) ||
                             (rule && follows_rabbitmq(sources_.at(rule->info.name)));
    if (!rule && !by_rabbitmq && !queue.definition->retries_without_limit) return;
    if (rule) covered_[rule->info.name].push_back(queue.name());
    const FieldTable& arguments = queue.definition->declare.arguments;
    RetryOverride declared;
    for (const auto& [name, value] : arguments.entries) {
      if (name.starts_with("x-delayed-retry-")) (void)set_by_argument(declared, name, value);
    }
    RetryOverride here = declared;
    if (rule && gives_retries(*rule) && !declared.disables())
      here = with_fallback(declared, rule->info.settings);
    const bool is_on = here.has_first_delay() && !here.disables();
    RetryOverride there = is_on ? here : no_retries();
    if (by_rabbitmq) {
      there = queue.there == PolicyTarget::quorum_queue ? merged_by_rabbitmq(queue, declared)
                                                        : no_retries();
    }
    RetryOverride changes;
    if (there.disables()) {
      if (is_on) changes = there;
    } else {
      if (!is_on || there.type != here.type) changes.type = there.type;
      if (!is_on || there.min_ms != here.min_ms) changes.min_ms = there.min_ms;
      if (!is_on || there.max_ms != here.max_ms) changes.max_ms = there.max_ms;
      if (has_no_limit(queue) && (!is_on || !here.limit)) changes.limit = kEndlessLimit;
    }
    if (changes.empty() || queue.definition->retry_override) return;
    // An existing queue stays as it is, and one line names all those of LavinMQ.
    if (queue.definition->retries_without_limit && exists_here(core_, vhost_, queue)) return;
    queue.definition->retry_override = changes;
    overridden_.push_back(queue.name());
  }

  /// A number from any source takes precedence over -1.
  static bool has_no_limit(const FileQueue& queue) {
    auto limit = limit_in(queue.definition->declare.arguments, "x-delivery-limit");
    for (const SharedFilePolicy& policy : queue.policies) {
      if (policy) limit = std::max(limit, limit_in(policy->kept, "delivery-limit"));
    }
    return means_no_limit(limit, queue.definition->retries_without_limit);
  }

  void report(const RetryRule& rule, const FilePolicy& policy,
              const std::vector<std::string>& names) {
    const std::string queues =
        names.empty() ? "the queues that it matches" : queues_in_words(names);
    std::string text = policy.label;
    if (gives_retries(rule)) {
      text +=
          ": its delayed-retry-* keys become the retry rule '" + rule.info.name + "' for " + queues;
      if (has_keys_of_rabbitmq(policy) && !rule.info.settings.limit)
        text += "; unlike in RabbitMQ, a basic.nack also counts toward the delivery limit";
    } else {
      text += ": the retry rule '" + rule.info.name +
              "' with the type disabled keeps weaker rules away from " + queues;
    }
    all_.notes.push_back(std::move(text));
    all_.retry_rules.push_back(
        {named("retry rule", rule.info.name, vhost_.name), vhost_.name, rule.info});
  }

  const Core& core_;
  const FileVhost& vhost_;
  Definitions& all_;
  RetryRuleSet rules_;
  std::map<std::string, const FilePolicy*> sources_;  // by the name of the rule
  std::map<std::string, std::vector<std::string>> covered_;
  std::vector<std::string> overridden_;
};

}  // namespace

std::vector<RemovedKey> take_retry_keys(FilePolicy& policy) {
  std::vector<RemovedKey> removed;
  std::erase_if(policy.kept.entries, [&](const auto& entry) {
    if (!entry.first.starts_with(kPolicyRetryPrefix)) return false;
    if (auto set = set_by_argument(policy.retries, "x-" + entry.first, entry.second); !set)
      removed.push_back({entry.first, set.error()});
    return true;
  });
  return removed;
}

void add_retry_rules(const Core& core, const FileVhost& vhost, Definitions& all) {
  RetryConverter(core, vhost, all).convert();
}

}  // namespace tarry
