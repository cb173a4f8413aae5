#pragma once

#include "queue/flow/breaker.h"
#include "queue/flow/suspects.h"
#include "queue/flow/terms.h"

namespace tarry {

bool has_ready_newcomer(const Lanes& lanes, const Breaker& breaker);

/// Finds the message of the wanted kind while no group has a say, which needs no index.
/// Only Want::suspect gives a suspect.
Fetch next_ungrouped(Lanes& lanes, const Suspects& suspects, const Breaker& breaker, Want want,
                     Pick& pick);

}  // namespace tarry
