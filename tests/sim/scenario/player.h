#pragma once

#include "sim/scenario/history.h"

namespace tarry::scenario {

/// Plays a scenario against the real broker on a simulated machine. It is deterministic.
History play(const Scenario& scenario);

/// Adds the ready messages after each round to a history, which saves the model most of its
/// guessing. A look could change what follows, so this plays the scenario again for each round.
void add_contents(const Scenario& scenario, History& history);

}  // namespace tarry::scenario
