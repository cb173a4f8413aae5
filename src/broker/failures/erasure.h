#pragma once

#include "broker/management/managers.h"
#include "tarrymq/broker/management/failures.h"

namespace tarry {

/// Erases the matches in every state, and then what the broker's records tell of them
/// (retry-spec 59). A shard should not call it.
void start_erasure(Core& core, FailureOperations& failures, const Login& login,
                   const std::string& vhost, FailureOrder order, Answer<FailureOutcome> answer);

}  // namespace tarry
