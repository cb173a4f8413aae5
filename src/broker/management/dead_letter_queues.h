#pragma once

// Checks and declares the dead-letter queue that a retry rule or an override names.

#include <string>

#include "broker/management/managers.h"

namespace tarry {

/// Checks that the user may send dead letters to this queue, and that it would keep them. `circle`
/// is a queue through which they would come back, or "". The caller holds the registry's lock.
Result<void, PeerError> check_dead_letter_queue(const Vhost& vhost, const Login* login,
                                                const std::string& queue,
                                                const std::string& circle);

/// Declares the durable queue if it is missing. Any thread may call this, and the answer comes on
/// the first shard.
void provide_dead_letter_queue(Core& core, const Login& login, const std::string& vhost,
                               const std::string& queue, Answer<void> answer);

}  // namespace tarry
