// Finds the ways in which a queue's override or retry rule does not do what it says.
#include <algorithm>

#include "broker/policy/queue_retry.h"
#include "tarrymq/queue/setting_table.h"
#include "tarrymq/runtime/duration.h"
#include "tarrymq/runtime/text.h"

namespace tarry {
namespace {

bool is_operators(std::string_view source) { return source == "override" || source == "rule"; }

class RetryWarnings {
 public:
  RetryWarnings(const RetryInfo& info, const QueueEntry& entry) : info_(info), entry_(entry) {}

  std::vector<std::string> find(const QueueSettings& effective) && {
    check_cap();
    check_breaker(effective.flow.get());
    check_limit();
    check_lifetime(effective.message_ttl_ms);
    check_unused();
    return std::move(found_);
  }

 private:
  std::string in_words(std::string_view source) const {
    if (source == "override") return "the override";
    if (source == "rule" && !info_.protection.empty() && info_.protection != info_.rule)
      return "retry rule '" + info_.rule + "' or '" + info_.protection + "'";
    if (source == "rule") return "retry rule '" + info_.rule + "'";
    if (source != "policy") return "the queue's arguments";
    if (entry_.operator_policy->empty()) return "policy '" + *entry_.policy + "'";
    return (entry_.policy->empty() ? "" : "policy '" + *entry_.policy + "' or ") +
           "operator policy '" + *entry_.operator_policy + "'";
  }

  /// A cap is meant to end the growth of a formula, but not to cut a delay that was spelt out.
  void check_cap() {
    const uint64_t cap_ms = std::min(retry_.max_ms.value_or(kDelayMsMax), kDelayMsMax);
    const uint64_t asked_ms = retry_.delays ? std::ranges::max(retry_.delays.ms()) : retry_.min_ms;
    const std::string_view source = info_.source_of("max");
    const bool stops_all_growth =
        cap_ms == asked_ms && !retry_.delays && info_.changes.multiplier > 1u;
    if (cap_ms >= asked_ms && !stops_all_growth) return;
    if (source == "override" && delay_source_ != "override") return;  // That is its purpose.
    // So is that of `protect --max`, whose user has not spelt the delays out.
    if (source == "rule" && delay_source_ == "rule" && info_.protection == info_.rule) return;
    if (!is_operators(delay_source_) && !is_operators(source) && !stops_all_growth) return;
    std::string text = cap_ms == kDelayMsMax
                           ? "The longest possible delay of 49d"
                           : "The cap of " + duration_text(cap_ms) + " from " + in_words(source);
    text += stops_all_growth ? " leaves the override's multiplier without effect"
                             : " cuts the delay of " + duration_text(asked_ms) + " from " +
                                   in_words(delay_source_);
    text += limit_ == kNoDeliveryLimit ? "." : ", so " + schedule_in_words() + ".";
    found_.push_back(cap_ms == kDelayMsMax ? text : text + " Set a higher max in the override.");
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
                       " from " + in_words(by_override ? "override" : "rule") + ", because " +
                       in_words("policy") + " allows no more.");
    } else if (retry_.delays && limit_ < retry_.delays.ms().size() && is_operators(delay_source_) &&
               (limit_source_ != "override" || delay_source_ == "override")) {
      found_.push_back("The delivery limit of " + limit + " from " + in_words(limit_source_) +
                       " ends the retries before the last of the " +
                       std::to_string(retry_.delays.ms().size()) + " delays from " +
                       in_words(delay_source_) + ".");
    }
    if (entry_.declared->retry_enabled || by_override) return;
    const std::string advice = " retries. Set limit in the override to choose another number.";
    if (limit_source_ == "default" && !retry_.delays) {
      found_.push_back(
          "The queue has no delivery limit of its own, so a message now gets at most " + limit +
          advice);
    } else if (limit_source_ == "rule" && asks_for_no_limit(entry_) &&
               info_.protection != info_.rule) {  // The survey of `protect` has its own words.
      found_.push_back("A policy asks for no delivery limit, but " + in_words("rule") +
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
    const std::string_view source = info_.source_of("max_age");
    const bool is_meant =
        source == "override" || (source == "rule" && !info_.changes.needs_retries());
    // The age is checked before the last delay, and the TTL also during it.
    if (retry_.max_age_ms && !is_meant && *retry_.max_age_ms < total_ms(limit_ - 1)) {
      found_.push_back("The maximum age of " + duration_text(*retry_.max_age_ms) + " from " +
                       in_words(source) + ending + " Set a higher max_age in the override.");
    }
    if (ttl_ms && *ttl_ms <= total_ms(limit_)) {
      found_.push_back("The message TTL of " + duration_text(*ttl_ms) + " from " +
                       in_words(ttl_ms == entry_.declared->message_ttl_ms ? "declared" : "policy") +
                       ending);
    }
  }

  void check_unused() {
    if (retry_.delays && info_.changes.multiplier) {
      found_.push_back("The override's multiplier has no effect, because the list of delays from " +
                       in_words(delay_source_) +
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
      if ((decides_delay ? delay_source_ : info_.source_of(name)) == "declared" &&
          (!own || *own != of_rule))
        add_listed(beaten, name);
    }
    if (beaten.empty()) return;
    found_.push_back("The queue's arguments take precedence over these settings of " +
                     in_words("rule") + ": " + beaten + ".");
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
  const QueueEntry& entry_;
  const RetrySettings& retry_ = info_.effective;
  const uint64_t limit_ = info_.effective_limit.value_or(0);
  const std::string_view limit_source_ = info_.source_of("limit");
  const std::string_view delay_source_ = info_.source_of(retry_.delays ? "delays" : "min");
  std::vector<std::string> found_;
};

}  // namespace

std::vector<std::string> retry_warnings(const RetryInfo& info, const QueueEntry& entry,
                                        const QueueSettings& effective) {
  if (info.enabled) return RetryWarnings(info, entry).find(effective);
  if (!info.changes.needs_retries() || info.changes.disables()) return {};
  if (info.changes.dead_letter_queue)
    return {
        "Only the override's dead-letter queue counts, because nothing gives the queue min or "
        "delays."};
  return {"The override has no effect, because nothing gives the queue min or delays."};
}

}  // namespace tarry
