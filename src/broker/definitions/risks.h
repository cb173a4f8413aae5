#pragma once

// Says how other settings make a queue lose messages. Every preview uses this, that of an import
// too.

#include <string>
#include <vector>

#include "broker/core.h"
#include "tarrymq/broker/management/preview.h"

namespace tarry {

/// Returns a phrase for each way in which a queue can lose messages that it keeps now.
std::vector<std::string> risks_between(const QueueSettings& before, const QueueSettings& after);

/// Adds those risks, and the messages that `queue` of the broker `core` would give up at once.
/// `routes` is the vhost in which its dead letters would be routed. It needs the registry's lock.
void add_risks(const Core& core, const QueueEntry& queue, const Vhost& routes,
               const QueueSettings& before, const QueueSettings& after, MessageRisks& out);

}  // namespace tarry
