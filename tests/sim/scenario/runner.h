#pragma once

#include "sim/seeds.h"

namespace tarry::scenario {

/// Plays and judges the scenario of a seed, and shrinks one that fails.
sim::SeedPlayer seed_player();

}  // namespace tarry::scenario
