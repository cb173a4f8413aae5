#pragma once

#include <memory>
#include <vector>

#include "broker/patterns/rule_set.h"
#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/broker/objects.h"
#include "tarrymq/broker/pattern.h"
#include "tarrymq/queue/queue_type.h"

namespace tarry {

inline constexpr std::string_view kWorkQueues = "work_queues";
inline constexpr std::string_view kExclusiveQueue = "exclusive to one connection";
inline constexpr std::string_view kProtectPrefix = "protect-";
inline constexpr size_t kExceptedQueuesMax = 1000;

/// What decides whether a rule is for a queue. It borrows the name.
struct RuledQueue {
  std::string_view name;
  QueueType type;
  std::string_view why_no_work{};  // is "" for a work queue (work_queues.h)
  bool lasts = true;               // It is durable, and neither exclusive nor auto-delete.
};

/// Returns the alternatives of a pattern without anchors, parentheses and escapes.
std::vector<std::string> words_of_pattern(std::string_view pattern);

/// A checked retry rule. It never changes, so queues can share it.
struct RetryRule {
  RetryRuleInfo info;
  Pattern pattern;
  std::vector<Pattern::Clue> clues;
  QueueSetting::Source source = QueueSetting::Source::rule;  // or the kind of its policy
  std::vector<std::string> words = words_of_pattern(info.pattern);
  FieldTable retry_values = retry_values_of(info.settings);

  bool is_of_policy() const { return source != QueueSetting::Source::rule; }
  /// Returns a text such as "retry rule 'shop'".
  std::string label() const;
  /// A rule leaves its own dead-letter queue alone.
  bool spares(std::string_view queue) const { return info.settings.dead_letter_queue == queue; }
  bool excepts(std::string_view queue) const { return std::ranges::count(info.except, queue) > 0; }
  /// Says whether the pattern has the whole of a name that it matches, as ^a$ and ^a(b|c)$ do.
  bool spells_out(std::string_view queue) const;
  /// Returns why the rule is not for this queue although its pattern matches, or "".
  std::string_view why_left_out(const RuledQueue& queue) const;
  bool admits(const RuledQueue& queue) const { return why_left_out(queue).empty(); }
  bool covers(const RuledQueue& queue) const {
    return admits(queue) && pattern.matches(queue.name);
  }
};
using SharedRetryRule = std::shared_ptr<const RetryRule>;
using RetryRuleSet = RuleSet<RetryRule>;

/// A queue's rule is chosen once among each of these two kinds (flow-spec 4).
inline bool decides_retries(const RetryRule& rule) {
  return rule.info.settings.has_first_delay() || rule.info.settings.disables();
}
inline bool gives_flow(const RetryRule& rule) { return !rule.info.flow.empty(); }
/// A rule with the type `disabled` only keeps weaker rules from giving retries.
inline bool gives_retries(const RetryRule& rule) {
  return rule.info.settings.has_first_delay() && !rule.info.settings.disables();
}
inline bool gives_target(const RetryRule& rule) {
  return rule.info.settings.dead_letter_queue.has_value();
}
inline bool is_from_protect(const RetryRule& rule) { return rule.info.protects; }

/// The error of these two is a 400. The first checks all but the name and the pattern.
Result<void, PeerError> check_rule_settings(const RetryRuleInfo& info);
Result<SharedRetryRule, PeerError> check_retry_rule(
    RetryRuleInfo info, Pattern::Source source = Pattern::Source::request);

/// Returns words such as "policy 'p'" for a rule or a policy.
std::string source_label(QueueSetting::Source source, const std::string& name);

}  // namespace tarry
