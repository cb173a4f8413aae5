#pragma once

#include <optional>
#include <string>
#include <vector>

namespace tarry {

struct PolicyInfo;

/// Returns the keys of a policy's definition that the broker accepts only because RabbitMQ does.
std::vector<std::string> policy_keys_without_effect(const PolicyInfo& policy);
/// Returns a warning if the policy is meant for streams, but has a key that keeps it from them.
std::optional<std::string> why_streams_ignore(const PolicyInfo& policy);

}  // namespace tarry
