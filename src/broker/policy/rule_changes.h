#pragma once

// Sets and deletes policies, operator policies and retry rules. Any thread may call these
// functions.

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "broker/core.h"

namespace tarry {

/// These check and compile a rule, or return the vhost's present rule if that is the same. A slow
/// pattern is tried on the existing names, which can take long, so do not call them on a shard.
Result<SharedPolicy, PeerError> prepare_policy(const Core& core, PolicyInfo info,
                                               bool for_operators);
Result<SharedRetryRule, PeerError> prepare_retry_rule(const Core& core, RetryRuleInfo info);

struct NewRules {
  std::vector<SharedPolicy> policies, operator_policies;
  std::vector<SharedRetryRule> retry_rules;
};

/// A change that the registry has, and that the existing queues and exchanges do not have yet.
struct ChangedRules {
  std::shared_ptr<Vhost> vhost;
  std::vector<Pattern> patterns;  // of the rules that were added, replaced or removed
  bool has_new_name = false;
};

/// Stores the rules as one change, so that no queue gets the settings of only a part of them.
Result<ChangedRules, PeerError> store_rules(Core& core, const std::string& vhost,
                                            const NewRules& rules);
/// Answers when the change is durable and in force.
void spread_rules(Core& core, ChangedRules changed, Answer<void> answer);
/// Does both. The answer says whether any name was new.
void put_rules(Core& core, const std::string& vhost, const NewRules& rules, Answer<bool> answer);

void delete_policy_rule(Core& core, const std::string& vhost, const std::string& name,
                        bool for_operators, Answer<void> answer);
void delete_retry_rule(Core& core, const std::string& vhost, const std::string& name,
                       Answer<void> answer);

/// Sweeps match patterns under the registry's exclusive lock. This first tries a pattern that may
/// be slow on copies of the vhost's names. It takes the lock itself.
bool too_slow_on_names(const Registry& registry, std::string_view vhost, const Pattern& pattern);

}  // namespace tarry
