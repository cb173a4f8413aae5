#include "broker/policy/retry_info.h"

#include <algorithm>

#include "broker/policy/dead_letter_way.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

bool is_operators(std::string_view source) { return source == "override" || source == "rule"; }

/// Finds the ways in which an override or a rule does not do what it says.
class RetryWarnings {
 public:
  RetryWarnings(const RetryInfo& info, const QueueInputs& inputs, const RetryRule* rule)
      : info_(info), inputs_(inputs), rule_(rule) {}

  std::vector<std::string> find(const QueueSettings& effective) && {
    check_cap();
    check_breaker(effective.flow.get());
    check_limit();
    check_lifetime(effective.message_ttl_ms);
    check_unused();
    return std::move(found_);
  }

 private:
  /// The retry keys of a policy count as a rule here.
  std::string_view source_of(std::string_view name) const {
    const QueueSetting* setting = find_in_effect(info_.settings, name);
    if (!setting) return "default";
    if (setting->is_of_rule) return "rule";
    return setting->source_name.empty() ? setting->source_word() : "policy";
  }

  /// Names the rules whose settings are merged in `rule_settings`.
  std::string rules_in_words() const {
    const SharedRetryRule& protection = inputs_.rules->protection;
    return rule_->label() + (protection && !is_of_protect() ? " or " + protection->label() : "");
  }
  std::string giver_of(std::string_view name) const {
    const QueueSetting* setting = find_in_effect(info_.settings, name);
    if (setting && !setting->source_name.empty())
      return source_label(setting->source, setting->source_name);
    return source_of(name) == "override" ? "the override" : "the queue's arguments";
  }
  bool is_of_protect() const { return rule_ == inputs_.rules->protection.get(); }

  /// A cap is meant to end the growth of a formula, but not to cut a delay that was spelt out.
  void check_cap() {
    const uint64_t cap_ms = std::min(retry_.max_ms.value_or(kDelayMsMax), kDelayMsMax);
    const uint64_t asked_ms = retry_.delays ? std::ranges::max(retry_.delays.ms()) : retry_.min_ms;
    const std::string_view source = source_of("max");
    const bool stops_all_growth =
        cap_ms == asked_ms && !retry_.delays && info_.changes.multiplier > 1u;
    if (cap_ms >= asked_ms && !stops_all_growth) return;
    if (source == "override" && delay_source_ != "override") return;  // That is its purpose.
    // So is that of `protect --max`, whose user has not spelt the delays out.
    if (source == "rule" && delay_source_ == "rule" && is_of_protect()) return;
    if (!is_operators(delay_source_) && !is_operators(source) && !stops_all_growth) return;
    std::string text = cap_ms == kDelayMsMax
                           ? "The longest possible delay of 49d"
                           : "The cap of " + duration_text(cap_ms) + " from " + giver_of("max");
    text += stops_all_growth ? " leaves the override's multiplier without effect"
                             : " cuts the delay of " + duration_text(asked_ms) + " from " +
                                   giver_of(delay_name_);
    text += limit_ == kNoDeliveryLimit ? "." : ", so " + schedule_in_words() + ".";
    const bool is_in_rule = source == "rule" && delay_source_ == "rule" && !stops_all_growth;
    if (cap_ms != kDelayMsMax)
      text += " Set a higher max in " + (is_in_rule ? giver_of("max") : "the override") + ".";
    found_.push_back(std::move(text));
  }

  /// Whoever caps the delays of one queue expects its failures to become dead letters soon.
  void check_breaker(const FlowSettings* flow) {
    if (!info_.changes.max_ms || !flow || flow->breaker_failures == 0) return;
    found_.push_back(
        "The cap does not shorten an outage: after " + std::to_string(flow->breaker_failures) +
        " failed messages in a row the breaker opens, and an open breaker stops the count of "
        "attempts. For tests, use: tarrymqctl protect PATTERN --max 10ms --off breaker");
  }

  void check_limit() {
    const std::string limit = std::to_string(limit_);
    const bool by_override = info_.changes.limit.has_value();
    const auto asked = by_override            ? info_.changes.limit
                       : info_.declared.limit ? std::nullopt
                                              : info_.rule_settings.limit;
    if (asked > limit_) {
      found_.push_back("The delivery limit is " + limit + " and not the " + std::to_string(*asked) +
                       " from " + (by_override ? "the override" : rules_in_words()) + ", because " +
                       giver_of("limit") + " allows no more.");
    } else if (retry_.delays && limit_ < retry_.delays.ms().size() && is_operators(delay_source_) &&
               (limit_source_ != "override" || delay_source_ == "override")) {
      found_.push_back("The delivery limit of " + limit + " from " + giver_of("limit") +
                       " ends the retries before the last of the " +
                       std::to_string(retry_.delays.ms().size()) + " delays from " +
                       giver_of(delay_name_) + ".");
    }
    if (inputs_.declared->retry_enabled || by_override) return;
    if (rule_ && rule_->is_of_policy() && limit_source_ == "default") return;  // as in RabbitMQ
    const std::string advice = " retries. Set limit in the override to choose another number.";
    if (limit_source_ == "default" && !retry_.delays) {
      found_.push_back(
          "The queue has no delivery limit of its own, so a message now gets at most " + limit +
          advice);
    } else if (limit_source_ == "rule" && asks_for_no_limit(inputs_) &&
               !is_of_protect()) {  // The survey of `protect` has its own words.
      found_.push_back("A policy asks for no delivery limit, but " + rules_in_words() +
                       " allows at most " + limit + advice);
    }
  }

  /// A source that sets both a limit and a maximum age means whichever comes first.
  void check_lifetime(std::optional<uint64_t> ttl_ms) {
    if (limit_ == 0 || limit_ == kNoDeliveryLimit ||
        !(is_operators(delay_source_) || is_operators(limit_source_) || info_.changes.multiplier ||
          info_.changes.max_ms))
      return;
    const std::string ending = " ends the retries early, because " + schedule_in_words() + ".";
    const std::string_view source = source_of("max_age");
    const bool is_meant =
        source == "override" || (source == "rule" && !info_.changes.needs_retries());
    // The age is checked before the last delay, and the TTL also during it.
    if (retry_.max_age_ms && !is_meant && *retry_.max_age_ms < total_ms(limit_ - 1)) {
      found_.push_back("The maximum age of " + duration_text(*retry_.max_age_ms) + " from " +
                       giver_of("max_age") + ending + " Set a higher max_age in the override.");
    }
    if (ttl_ms && *ttl_ms <= total_ms(limit_)) {
      found_.push_back("The message TTL of " + duration_text(*ttl_ms) + " from " +
                       giver_of("message-ttl") + ending);
    }
  }

  void check_unused() {
    if (retry_.delays && info_.changes.multiplier) {
      found_.push_back("The override's multiplier has no effect, because the list of delays from " +
                       giver_of(delay_name_) +
                       " applies. Set min in the override to replace the list.");
    }
    const FieldTable declared = retry_values_of(info_.declared);
    std::string beaten;
    for (const auto& [name, of_rule] : retry_values_of(info_.rule_settings).entries) {
      const bool is_type = name == "type";
      if (is_type && info_.declared.disables()) continue;
      const bool decides_delay =
          name == "min" || name == "delays" || (is_type && info_.rule_settings.disables());
      const FieldValue* own = declared.find(name);
      if ((decides_delay ? delay_source_ : source_of(name)) == "declared" &&
          (!own || *own != of_rule))
        add_listed(beaten, name);
    }
    if (beaten.empty()) return;
    found_.push_back("The queue's arguments take precedence over these settings of " +
                     rules_in_words() + ": " + beaten + ".");
  }

  uint64_t total_ms(uint64_t retries) const {
    RetrySettings ageless = retry_;
    ageless.max_age_ms.reset();
    return retry_schedule(ageless, retries).total_ms;
  }

  std::string schedule_in_words() const {
    return (limit_ == 1 ? "the one retry takes " : std::to_string(limit_) + " retries take ") +
           rough_duration_text(total_ms(limit_));
  }

  const RetryInfo& info_;
  const QueueInputs& inputs_;
  const RetryRule* const rule_;
  const RetrySettings& retry_ = info_.effective;
  const uint64_t limit_ = info_.values.limit.value_or(0);
  const std::string_view limit_source_ = source_of("limit");
  const std::string_view delay_name_ = retry_.delays ? "delays" : "min";
  const std::string_view delay_source_ = source_of(delay_name_);
  std::vector<std::string> found_;
};

std::vector<std::string> retry_warnings(const RetryInfo& info, const QueueInputs& inputs,
                                        const Resolved& resolved) {
  if (info.enabled) return RetryWarnings(info, inputs, resolved.rule).find(resolved.settings);
  if (!info.changes.needs_retries() || info.changes.disables()) return {};
  if (info.changes.dead_letter_queue)
    return {
        "Only the override's dead-letter queue counts, because nothing gives the queue min or "
        "delays."};
  return {"The override has no effect, because nothing gives the queue min or delays."};
}

void add_dead_letter_info(const Vhost& vhost, const QueueEntry& entry, const QueueInputs& inputs,
                          RetryInfo& info) {
  const DeadLetterWay way = dead_letter_way(inputs);
  const SharedRetryRule& rule = inputs.rules->letters;
  info.dead_letter_obstacle = dead_letter_obstacle(vhost, way);
  info.dead_letter_queue = way.queue();
  if (rule && !rule->is_of_policy()) info.dead_letter_rule = rule->info.name;
  if (!rule && !info.changes.dead_letter_queue) return;
  const std::string& asked = info.changes.dead_letter_queue
                                 ? *info.changes.dead_letter_queue
                                 : *rule->info.settings.dead_letter_queue;
  const auto warn = [&](const std::string& rest) {
    info.warnings.push_back("The dead-letter queue '" + asked + "' " + rest + ".");
  };
  if (way.source.empty()) {
    if (way.exchange && way.exchange->empty() && way.key && *way.key == asked) return;
    return warn("is not used, because the queue has a dead-letter exchange from " +
                (inputs.declared->dead_letter_exchange
                     ? "its arguments"
                     : "policy '" + inputs.rules->policy->info.name + "'"));
  }
  if (dead_letters_to_itself(vhost, entry, way)) warn("sends its own dead letters back here");
  const auto target = vhost.find_queue(asked);
  if (!target) return;
  if (const std::string_view kind = short_lived_kind(*target); !kind.empty())
    warn("is " + std::string(kind) + ", so it can lose its dead letters");
}

}  // namespace

RetryInfo retry_info(const Registry& registry, const Vhost& vhost, const QueueEntry& entry,
                     const QueueInputs& inputs) {
  Resolved resolved = registry.resolve(entry.identity(), inputs);
  RetryInfo info;
  info.enabled = resolved.settings.retry_enabled;
  info.obstacle = retry_obstacle(entry.identity());
  info.declared = resolved.declared;
  info.changes = *inputs.retry_override;
  info.rule_settings = resolved.of_rule;
  if (resolved.rule) info.rule = resolved.rule->info.name;
  info.is_policy = resolved.rule && resolved.rule->is_of_policy();
  info.protection = name_of(inputs.rules->protection);
  info.effective = resolved.settings.retry;
  FieldTable values;
  for (const QueueSetting& one : resolved.values) {
    if (one.is_in_effect() && one.name != kDeadLetterQueueKey) values.set(one.name, one.value);
  }
  info.values = retry_override_of(values);
  if (info.enabled) info.values.jitter_percent = info.effective.jitter_percent;
  if (!info.enabled) info.values.limit = resolved.settings.delivery_limit;
  info.settings = std::move(resolved.values);
  info.dead_letter_exchange = resolved.settings.dead_letter_exchange;
  info.warnings = retry_warnings(info, inputs, resolved);
  info.holds_dead_letters = resolved.settings.dead_letter_at_least_once;
  add_dead_letter_info(vhost, entry, inputs, info);
  return info;
}

}  // namespace tarry
