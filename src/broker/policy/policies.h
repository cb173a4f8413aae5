#pragma once

#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "broker/patterns/rule_set.h"
#include "broker/policy/retry_rule.h"
#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/broker/objects.h"
#include "tarrymq/broker/pattern.h"
#include "tarrymq/queue/queue_settings.h"

namespace tarry {

/// A checked policy. It never changes.
struct Policy {
  PolicyInfo info;
  Pattern pattern;
  std::vector<Pattern::Clue> clues;
  SharedRetryRule rule{};  // what its retry keys ask for, or null
};
using SharedPolicy = std::shared_ptr<const Policy>;
using PolicySet = RuleSet<Policy>;

/// Checks pattern, apply-to and every key (retry-spec 7). Errors: 400 with the reason to show.
/// The patterns of a policy that `was_stored` are compiled as Pattern::Source::stored.
Result<SharedPolicy, PeerError> check_policy(PolicyInfo info, bool operator_policy,
                                             bool was_stored = false);

/// Gives a stream's age the spelling that is compared and stored.
void respell_policy(FieldTable& definition);

struct RemovedKey {
  std::string key, reason;
};
/// Removes the keys that an imported policy can do without: unknown ones, those that have a
/// bad value and are without effect or only for streams, and delayed-retry-* keys that are refused.
std::vector<RemovedKey> remove_unknown_keys(PolicyInfo& info, bool operator_policy);

enum class PolicyTarget : uint8_t { exchange, classic_queue, quorum_queue, stream };
PolicyTarget policy_target(QueueType type);
/// Says whether the policy is for such objects, whatever their names.
bool policy_applies(const PolicyInfo& policy, PolicyTarget target);
/// Compares all but the vhost and the name.
bool same_policy(const PolicyInfo& a, const PolicyInfo& b);
/// The policy that rules an object: the highest priority that matches, then the first by name. Null
/// if none does.
const Policy* ruling_policy(const PolicySet& policies, std::string_view name, PolicyTarget target);

/// Both definitions in one: the operator's numbers win where they are lower, except for the
/// minimum of the delays, and its texts always.
FieldTable merge_definitions(const Policy* policy, const Policy* operator_policy);

}  // namespace tarry
