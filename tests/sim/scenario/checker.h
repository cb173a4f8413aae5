#pragma once

#include "sim/scenario/history.h"

namespace tarry::scenario {

constexpr size_t kStatesMax = 1'000'000;

struct Judgement {
  /// The search gives up as `undecided` after a fixed number of states.
  enum Kind { passed, failed, undecided } kind = passed;
  size_t round = 0;  // the first round that the model could not follow
};

Judgement check(const History& history, size_t states_max = kStatesMax);

/// Shows the history up to the round that failed, and what the model expected there.
std::string explain(const History& history, const Judgement& judgement);

}  // namespace tarry::scenario
