#pragma once

#include <string>
#include <string_view>

#include "broker/registry/registry.h"
#include "tarrymq/amqp/line_ends.h"

// Finds the queue that a client means by a name with line ends. Resolve a name before checking
// permissions or reserved prefixes, so that they apply to the object that is really used.

namespace tarry {

/// Returns `name` without line ends, unless a queue has exactly that name. Earlier versions could
/// import such queues, but no such exchanges. The caller holds the registry's lock.
std::string meant_queue(const Vhost& vhost, std::string_view name);
/// Does the same for a caller that does not hold the lock.
std::string meant_queue(Registry& registry, std::string_view vhost, std::string_view name);

/// Resolves both ends of a binding. The caller does not hold the lock.
void resolve_ends(Registry& registry, std::string_view vhost, BindingSpec& binding);

}  // namespace tarry
