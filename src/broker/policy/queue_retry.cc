#include "broker/policy/queue_retry.h"

#include "broker/policy/dead_letter_way.h"
#include "broker/wording.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

std::string_view declared_retry_type(const QueueEntry& entry) {
  const FieldValue* type = entry.arguments.find(kRetryTypeArgument);
  return type && type->text() ? std::string_view(*type->text()) : std::string_view();
}

RetryOverride declared_retry_settings(const QueueEntry& entry) {
  RetryOverride out = retry_override_of(entry.arguments, &SettingKey::argument);
  if (out.limit != kNoDeliveryLimit) out.limit = entry.declared->delivery_limit;
  return out;
}

/// `rule` gives retries to the queue.
RetryOverride settings_from_rules(const QueueEntry& entry, const RetryRule& rule) {
  const RetryRule* protection = entry.flow().protection.get();
  if (!protection || protection == &rule) return rule.info.settings;
  return with_fallback(rule.info.settings, protection->info.settings);
}

void add_dead_letter_info(const Vhost& vhost, const QueueEntry& entry, RetryInfo& info) {
  const DeadLetterWay way = dead_letter_way(entry);
  info.dead_letter_obstacle = dead_letter_obstacle(vhost, way);
  info.dead_letter_queue = way.queue();
  info.dead_letter_source = way.source;
  info.dead_letter_rule = entry.rule_target->rule;
  const std::string asked = info.changes.dead_letter_queue.value_or(entry.rule_target->queue);
  if (asked.empty()) return;
  const auto warn = [&](const std::string& rest) {
    info.warnings.push_back("The dead-letter queue '" + asked + "' " + rest + ".");
  };
  if (way.source.empty()) {
    if (way.exchange && way.exchange->empty() && way.key && *way.key == asked) return;
    return warn("is not used, because the queue has a dead-letter exchange from " +
                (entry.declared->dead_letter_exchange ? "its arguments"
                                                      : "policy '" + *entry.policy + "'"));
  }
  if (dead_letters_to_itself(vhost, entry, way)) warn("sends its own dead letters back here");
  const auto target = vhost.find_queue(asked);
  if (!target) return;
  if (const std::string_view kind = short_lived_kind(*target); !kind.empty())
    warn("is " + std::string(kind) + ", so it can lose its dead letters");
}

}  // namespace

std::string_view retry_obstacle(const QueueIdentity& identity) {
  static_assert(kRetryQueueNameBytesMax == 245);
  if (identity.type == QueueType::holding) return "it is internal";
  if (identity.type == QueueType::stream)
    return "it is a stream; a queue with x-stream-source can retry its messages";
  if (identity.deduplication) return "it uses message deduplication (x-message-deduplication)";
  if (identity.name.size() > kRetryQueueNameBytesMax)
    return "its name is longer than 245 bytes, so the name amq.retry-<queue> would be too long";
  return {};
}

std::string_view retry_rule_obstacle(const QueueIdentity& identity, const QueueEntry& entry) {
  if (declared_retry_type(entry) == "disabled")
    return "it is declared with x-delayed-retry-type: disabled";
  return retry_obstacle(identity);
}

const RetryRule* ruling_retry_rule(const QueueIdentity& identity, const QueueEntry& entry) {
  if (!entry.retry_rule || !retry_rule_obstacle(identity, entry).empty()) return nullptr;
  return entry.retry_rule.get();
}

bool has_own_retries(const QueueIdentity& identity, const QueueEntry& entry,
                     const RetryOverride& changes) {
  return entry.declared->retry_enabled ||
         (changes.has_first_delay() && retry_obstacle(identity).empty());
}

bool has_retries(const QueueIdentity& identity, const QueueEntry& entry,
                 const RetryOverride& changes) {
  const RetryRule* rule = ruling_retry_rule(identity, entry);
  return !changes.disables() &&
         (has_own_retries(identity, entry, changes) || (rule && gives_retries(*rule)));
}

void merge_retry_settings(const QueueIdentity& identity, const QueueEntry& entry,
                          QueueSettings& settings) {
  settings.retry_enabled = has_retries(identity, entry, *entry.retry_override);
  if (!settings.retry_enabled) {
    // With the type `disabled`, the declaration may have settings that must not count.
    settings.retry = {};
    return;
  }
  RetryOverride merged = with_fallback(*entry.retry_override, declared_retry_settings(entry));
  if (const RetryRule* rule = ruling_retry_rule(identity, entry); rule && gives_retries(*rule))
    merged = with_fallback(merged, settings_from_rules(entry, *rule));
  settings.retry = with_override(settings.retry, merged);
  settings.delivery_limit = merged.limit;
}

RetryOverride RetryInfo::effective_values() const {
  RetryOverride out;
  // An override can turn retries on where the declared type is `disabled`.
  if (enabled) {
    out = with_fallback(with_fallback(changes, declared), rule_settings);
    out.jitter_percent = effective.jitter_percent;
    out.dead_letter_queue.reset();
  } else if (changes.disables() || declared.disables() || rule_settings.disables()) {
    out.type = "disabled";
  }
  out.limit = effective_limit;
  return out;
}

std::string_view RetryInfo::source_of(std::string_view setting) const {
  if (setting == "limit" && limit_from_policy) return "policy";
  if (enabled && retry_values_of(changes).find(setting)) return "override";
  if (retry_values_of(declared).find(setting)) return "declared";
  return retry_values_of(rule_settings).find(setting) ? "rule" : "default";
}

RetryInfo retry_info(const Registry& registry, const Vhost& vhost, const QueueEntry& entry) {
  const QueueIdentity& identity = entry.identity();
  QueueSettings own = *entry.declared;
  merge_retry_settings(identity, entry, own);
  const QueueSettings effective = registry.effective(identity, entry);
  RetryInfo info;
  info.enabled = effective.retry_enabled;
  info.obstacle = retry_obstacle(identity);
  info.declared = declared_retry_settings(entry);
  info.changes = *entry.retry_override;
  if (const RetryRule* rule = ruling_retry_rule(identity, entry)) {
    info.rule = rule->info.name;
    info.rule_settings.type = rule->info.settings.type;
    if (gives_retries(*rule)) info.rule_settings = settings_from_rules(entry, *rule);
  }
  if (const SharedRetryRule& protection = entry.flow().protection)
    info.protection = protection->info.name;
  info.effective = effective.retry;
  info.effective_limit = effective.delivery_limit;
  if (info.enabled && !info.effective_limit) info.effective_limit = kNoDeliveryLimit;
  info.limit_from_policy =
      entry.definition.find("delivery-limit") && info.effective_limit != own.delivery_limit;
  info.dead_letter_exchange = effective.dead_letter_exchange;
  info.warnings = retry_warnings(info, entry, effective);
  info.holds_dead_letters = effective.dead_letter_at_least_once;
  add_dead_letter_info(vhost, entry, info);
  return info;
}

bool asks_for_no_limit(const QueueEntry& entry) {
  const FieldValue* limit = entry.arguments.find("x-delivery-limit");
  if (!limit) limit = entry.definition.find("delivery-limit");
  return limit && limit->integer() == -1;
}

void log_if_rule_skips(const QueueEntry& entry) {
  if (!entry.retry_rule || !gives_retries(*entry.retry_rule)) return;
  const QueueIdentity& identity = entry.identity();
  const std::string_view obstacle = retry_rule_obstacle(identity, entry);
  if (obstacle.empty()) return;
  log_for("broker")->warn("retry rule '{}' skips {} because {}", entry.retry_rule->info.name,
                          queue_named(identity.name, identity.vhost), obstacle);
}

}  // namespace tarry
