#pragma once

#include "sim/scenario/scenario.h"

namespace tarry::scenario {

/// Plays a scenario and prints its history. Returns true if the model agrees.
bool replay(const Scenario& scenario);

struct Tally {
  uint64_t failed = 0, undecided = 0;
};

/// Plays `count` seeds, and shrinks and prints each one that fails.
Tally run_seeds(uint64_t from, uint64_t count);

}  // namespace tarry::scenario
