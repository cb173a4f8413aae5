#include "sim/scenario/runner.h"

#include <unistd.h>

#include <iostream>

#include "sim/scenario/checker.h"
#include "sim/scenario/generator.h"
#include "sim/scenario/player.h"
#include "sim/scenario/shrinker.h"

namespace tarry::scenario {
namespace {

using sim::in_child;
using sim::SeedResult;

constexpr size_t kQuickStates = 5'000;

struct Effort {
  uint64_t searches;
  size_t states;
  bool guided;
};
// A guide may be wrong about a round, and cannot refute a history, so most searches have none.
constexpr Effort kEfforts[] = {{6, kStatesMax / 30, true},
                               {6, kStatesMax / 30, false},
                               {6, kStatesMax / 3, true},
                               {24, kStatesMax / 3, false},
                               {2, kStatesMax, false}};

Judgement judge(const Scenario& scenario, History& history) {
  history = play(scenario);
  Judgement judgement = check(history, kQuickStates);
  if (judgement.kind != Judgement::undecided) return judgement;
  add_contents(scenario, history);
  // An early unlucky choice can keep a search busy. Another one with other choices then tends to
  // find an order sooner than a longer one.
  for (const auto& [searches, states, guided] : kEfforts) {
    for (uint64_t seed = 1; seed <= searches; ++seed) {
      judgement =
          check(history, states, {.in_order = seed % 2 == 0, .guided = guided, .seed = seed});
      if (judgement.kind != Judgement::undecided) return judgement;
    }
  }
  return judgement;
}

SeedResult result_of(const Scenario& scenario) {
  History history;
  return judge(scenario, history).kind;
}

SeedResult replay(const Scenario& scenario) {
  History history;
  const Judgement judgement = judge(scenario, history);
  std::cout << explain(history, judgement);
  return judgement.kind;
}

/// A search that gave up may hide a fault, which a smaller scenario then shows for certain.
void shrink_and_print(uint64_t seed, SeedResult result) {
  bool certain = false;
  Scenario small = shrink(generate(seed), [&](const Scenario& scenario) {
    const SeedResult kind = in_child([&] {
      close(STDERR_FILENO);
      return check(play(scenario), kQuickStates).kind;
    });
    certain |= kind == Judgement::failed;
    return certain ? kind == Judgement::failed : kind == Judgement::undecided;
  });
  if (!certain && in_child([&] { return result_of(small); }) != Judgement::failed) {
    if (result == Judgement::undecided) return;
    small = generate(seed);
  }
  std::cout << "It shrinks to a failure with " << describe(small) << ":\n";
  const SeedResult printing = in_child([&] {
    replay(small);
    return SeedResult::passed;
  });
  if (printing == SeedResult::passed) return;
  for (const Step& step : small.steps) std::cout << "  " << describe(step) << '\n';
  std::cout << "The broker aborts or hangs.\n";
}

SeedResult replay_seed(uint64_t seed) {
  const Scenario scenario = generate(seed);
  std::cout << "Seed " << seed << " has " << describe(scenario) << ":\n";
  return replay(scenario);
}

}  // namespace

sim::SeedPlayer seed_player() {
  return {"scenario_test", [](uint64_t seed) { return result_of(generate(seed)); }, replay_seed,
          shrink_and_print};
}

}  // namespace tarry::scenario
