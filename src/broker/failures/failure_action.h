#pragma once

#include "broker/management/managers.h"
#include "tarrymq/broker/management/failures.h"

namespace tarry {

/// Carries out a FailureOrder (retry-spec 49). Of an erasure, it does only the dry run. A shard
/// should not call it.
void start_action(Core& core, RetryOperations& retries, const Login& login,
                  const std::string& vhost, FailureOrder order, Answer<FailureOutcome> answer);

}  // namespace tarry
