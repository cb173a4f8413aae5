#pragma once

#include <optional>
#include <string>

#include "broker/core.h"
#include "tarrymq/broker/management.h"

namespace tarry {

/// Replaces the override of a live queue (retry-rules 36), or removes it if `changes` has no value.
/// The answer comes when that is durable and in effect. Only the first shard may call it. An import
/// has no `login` and needs no right.
void change_retry_override(Core& core, const Login* login, const std::string& vhost,
                           const std::string& queue, const std::optional<RetryOverride>& changes,
                           Answer<void> answer);

}  // namespace tarry
