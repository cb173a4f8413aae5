#pragma once

#include <string_view>
#include <vector>

#include "broker/registry/registry.h"

namespace tarry {

/// Returns the names of the queue's arguments that have an effect, and that no policy or override
/// replaces. `effective` is from Registry::effective(). It needs the registry's lock.
std::vector<std::string_view> effective_arguments(const QueueEntry& entry,
                                                  const QueueSettings& effective);

}  // namespace tarry
