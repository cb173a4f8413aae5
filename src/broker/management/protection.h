#pragma once

// The two halves of RetryRuleOperations::plan_protection(). They take the registry's lock in
// slices, and a shard should not call them.

#include "broker/core.h"
#include "tarrymq/broker/management/retry_rules.h"

namespace tarry {

/// Merges the request with the present rules. The resulting rule has not been checked.
Result<Protection, PeerError> draft_protection(const Core& core, const ProtectRequest& request);
/// Adds what the rule would do to each queue, and what would defeat it.
void survey_protection(const Core& core, const RetryRule& rule, Protection& out);

}  // namespace tarry
