#pragma once

#include "ctl/move/readers.h"

namespace ctl {

/// Returns commands that give retries to the queues into which wait queues lead. Names play a part
/// in this, which decides nothing about any message.
std::vector<std::string> retry_proposals(const Json& definitions, const Queues& queues,
                                         const Readers& readers);

}  // namespace ctl
