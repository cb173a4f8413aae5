#pragma once

#include <functional>

#include "sim/scenario/scenario.h"

namespace tarry::scenario {

/// Removes steps and options from a failing scenario until it needs each one that is left to fail.
Scenario shrink(Scenario scenario, const std::function<bool(const Scenario&)>& fails);

}  // namespace tarry::scenario
