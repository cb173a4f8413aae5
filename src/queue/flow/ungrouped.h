#pragma once

#include "queue/flow/breaker.h"
#include "queue/flow/suspects.h"
#include "queue/flow/terms.h"

namespace tarry {

/// Finds the message of the wanted kind in a queue without groups, which needs no index for that.
/// Only Want::suspect gives a suspect.
Fetch next_ungrouped(Lanes& lanes, const Suspects& suspects, const Breaker& breaker, Want want,
                     Pick& pick);

}  // namespace tarry
