#pragma once

#include "sim/scenario/history.h"
#include "tarrymq/broker/management.h"

namespace tarry::scenario {

/// Sends a request through the interface that the HTTP API uses. The request must stay alive until
/// it has its answer. `id` names the message of a publish.
void operate(Management& management, Request& request, int id, int now);

/// Returns the id of the redrive that runs in a queue, or 0.
uint64_t running_redrive(Management& management, int queue);

}  // namespace tarry::scenario
