#pragma once

#include <string>
#include <vector>

namespace tarry {

struct PolicyInfo;

/// Returns the keys of a policy's definition that the broker accepts only because RabbitMQ does.
/// They are all of its keys if it is only for streams and has a key that keeps it from them.
std::vector<std::string> policy_keys_without_effect(const PolicyInfo& policy);

}  // namespace tarry
