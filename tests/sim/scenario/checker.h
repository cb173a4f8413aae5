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

/// Says which orders a search tries first.
struct Tactics {
  bool in_order = false;
  /// Needs add_contents(). Such a search leaves out orders, so it is undecided if it finds none.
  bool guided = false;
  uint64_t seed = 1;
};

Judgement check(const History& history, size_t states_max = kStatesMax,
                const Tactics& tactics = {});

/// Shows the history up to the round that failed, and what the model expected there.
std::string explain(const History& history, const Judgement& judgement);

}  // namespace tarry::scenario
