#pragma once

// Before storage format 10, a retry rule cannot store its dead-letter queue. tarrymqctl then keeps
// it in a policy with the rule's pattern, which names a fanout exchange in front of the queue.

#include <string_view>

namespace tarry {

inline constexpr std::string_view kRulePolicyPrefix = "tarry.rule.";  // and the rule's name
inline constexpr std::string_view kRuleExchangePrefix = "tarry.dead-letters.";  // and the queue's

}  // namespace tarry
