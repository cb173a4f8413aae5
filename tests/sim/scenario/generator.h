#pragma once

#include "sim/scenario/scenario.h"

namespace tarry::scenario {

/// The same seed gives the same scenario on every machine.
Scenario generate(uint64_t seed);

}  // namespace tarry::scenario
