#pragma once

#include <memory>
#include <vector>

#include "broker/patterns/rule_set.h"
#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/broker/objects.h"
#include "tarrymq/broker/pattern.h"
#include "tarrymq/queue/queue_type.h"

namespace tarry {

/// A checked retry rule. It never changes, so queues can share it.
struct RetryRule {
  RetryRuleInfo info;
  Pattern pattern;
  std::vector<Pattern::Clue> clues;

  /// A rule leaves its own dead-letter queue alone.
  bool spares(std::string_view queue) const { return info.settings.dead_letter_queue == queue; }
  /// Says whether the rule is for this queue if its pattern matches.
  bool admits(std::string_view queue, QueueType type) const {
    return !spares(queue) &&
           info.apply_to != (type == QueueType::quorum ? "classic_queues" : "quorum_queues");
  }
  bool covers(std::string_view queue, QueueType type) const {
    return admits(queue, type) && pattern.matches(queue);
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

/// Where a rule sends dead letters: to its queue, or else to the exchange of the policy that stands
/// for one (runtime/rule_policy.h).
struct RuleTarget {
  std::string rule, exchange, queue;
  friend bool operator==(const RuleTarget&, const RuleTarget&) = default;
};

/// The error is a 400.
Result<SharedRetryRule, PeerError> check_retry_rule(RetryRuleInfo info);

}  // namespace tarry
