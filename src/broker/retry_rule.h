#pragma once

#include <map>
#include <memory>
#include <string>
#include <string_view>

#include "tarrymq/broker/pattern.h"
#include "tarrymq/broker/retry_rules.h"

namespace tarry {

/// A checked retry rule. It never changes, so queues can share it.
struct RetryRule {
  RetryRuleInfo info;
  Pattern pattern;
};
using SharedRetryRule = std::shared_ptr<const RetryRule>;
/// The rules of one vhost by name.
using RetryRuleSet = std::map<std::string, SharedRetryRule, std::less<>>;

/// The error is a 400.
Result<SharedRetryRule, PeerError> check_retry_rule(RetryRuleInfo info);

/// Returns the matching rule with the highest priority, and of several the first by name. Returns
/// null if none matches.
SharedRetryRule winning_retry_rule(const RetryRuleSet& rules, std::string_view queue);

}  // namespace tarry
