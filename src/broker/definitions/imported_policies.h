#pragma once

#include "broker/definitions/definitions.h"

namespace tarry {

/// Brokers differ in which policy they choose for a queue, and in what a policy can set. This turns
/// `all.file_policies` into policies and operator policies that have the same effect here, and into
/// notes (docs/reference/definitions.md). It compiles patterns, so do not call it on a shard.
void adapt_policies(const Core& core, Definitions& all);

}  // namespace tarry
