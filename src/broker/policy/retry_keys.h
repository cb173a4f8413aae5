#pragma once

// The keys by which a policy gives retries (retry-spec 7). They are RabbitMQ's delayed-retry-*, and
// `protect` with its options. Together they make a rule that goes with the policy.

#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/broker/objects.h"

namespace tarry {

inline constexpr std::string_view kProtectKey = "protect";
inline constexpr std::string_view kOnlyForQuorumQueues =
    "is only for quorum queues, as in RabbitMQ; for a classic queue, add \"protect\": true to the "
    "policy, or apply it to classic_queues";

inline bool is_delayed_retry_key(std::string_view key) { return key.starts_with("delayed-retry-"); }
/// Says whether this key of the definition is one of them.
bool is_retry_key(const FieldTable& definition, std::string_view key);
/// Says whether a version before format 17 would refuse the definition.
bool needs_format_17(const FieldTable& definition);
/// Returns no value if the keys ask for no rule. The error is a 400.
Result<std::optional<RetryRuleInfo>, PeerError> rule_of_policy(const PolicyInfo& policy,
                                                               bool operator_policy);
/// Returns their usual spellings.
std::vector<std::string> retry_key_names();

}  // namespace tarry
