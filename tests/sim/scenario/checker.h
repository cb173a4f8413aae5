#pragma once

#include "sim/scenario/history.h"
#include "sim/seeds.h"

namespace tarry::scenario {

constexpr size_t kStatesMax = 1'000'000;

struct Judgement {
  using enum sim::SeedResult;
  /// The search gives up as `undecided` after a fixed number of states.
  sim::SeedResult kind = passed;
  size_t round = 0;  // the first round that the model could not follow
};

Judgement check(const History& history, size_t states_max = kStatesMax, bool in_order_first = false,
                uint64_t seed = 1);

/// Shows the history up to the round that failed, and what the model expected there.
std::string explain(const History& history, const Judgement& judgement);

}  // namespace tarry::scenario
