#pragma once

#include "sim/scenario/scenario.h"

namespace tarry::scenario {

struct Tally {
  uint64_t failed = 0, undecided = 0;
};

/// Plays a scenario, and prints its history and the model's judgement.
Tally replay(const Scenario& scenario);

/// Plays `count` seeds, and shrinks and prints each one that fails.
Tally run_seeds(uint64_t from, uint64_t count);

}  // namespace tarry::scenario
