// Deterministic simulation of the whole broker but its sockets: shards, sessions, queues, storage,
// dead letters, recovery. Clients publish, consume, get, settle by ack, nack, reject and amq.retry,
// run transactions, purge, unbind and bind, declare and delete; operators redrive and act on what
// waits; queues are durable or not, with every kind of retry (sim_topology.cc); the broker crashes
// and restarts. A model (sim_model.h) says what may be seen.
//
// docs/internals/simulation.md describes its use.
#include <gtest/gtest.h>

#include <cstdio>

#include "sim/seeds.h"
#include "sim/sim_world.h"
#include "tarrymq/runtime/log.h"

namespace tarry::sim {
namespace {

constexpr uint64_t kSeedsATest = 50;

std::string report(uint64_t seed, const Outcome& outcome) {
  std::string text =
      "seed " + std::to_string(seed) + " fails at step " + std::to_string(outcome.steps) + ":\n";
  for (const auto& fault : outcome.faults) text += "  " + fault + "\n";
  return text;
}

Outcome run_seed(uint64_t seed, bool verbose = false) { return SimWorld(seed, verbose).run(); }

class Simulation : public testing::TestWithParam<uint64_t> {};

TEST_P(Simulation, NothingIsLostDoubledEarlyOrForgotten) {
  (void)set_log_level("off");  // damage is reported at each crash
  uint64_t retries = 0, deaths = 0, crashes = 0, recycled = 0;
  for (uint64_t seed = GetParam(); seed < GetParam() + kSeedsATest; ++seed) {
    Outcome outcome = run_seed(seed);
    ASSERT_TRUE(outcome.faults.empty()) << report(seed, outcome);
    retries += outcome.retries;
    deaths += outcome.deaths;
    crashes += outcome.crashes;
    recycled += outcome.recycled;
  }
  // It does what it is for.
  EXPECT_GT(retries, 200u);
  EXPECT_GT(deaths, 100u);
  EXPECT_GT(crashes, 10u);
  EXPECT_GT(recycled, 10u);
}
INSTANTIATE_TEST_SUITE_P(Seeds, Simulation, testing::Range<uint64_t>(1, 201, kSeedsATest));

TEST(SimulationItself, TheSameSeedDoesTheSameAgain) {
  (void)set_log_level("off");
  for (uint64_t seed : {7, 8}) {
    Outcome first = run_seed(seed), second = run_seed(seed);
    EXPECT_EQ(first.trace_hash, second.trace_hash);
    EXPECT_EQ(first.steps, second.steps);
    EXPECT_NE(first.trace_hash, 0u);
  }
}

TEST(SimulationItself, AnUnansweredCommitDoesNotUndoWhatHappenedAfterIt) {
  const CopyKey copy{0, 1};
  for (const bool delivered_again : {false, true}) {
    Model model({QueueSpec{}});
    const Model::Publish publish{{copy}, true, {}, false};
    model.published(publish, 0, false);
    model.confirmed(publish);
    Seen seen;
    model.delivered(copy, seen, 1);
    const uint64_t commit = model.settled(copy, {Verdict::requeue}, 0, true);
    uint64_t word = 0;
    if (delivered_again) {
      seen.redelivered = true;
      model.delivered(copy, seen, 2);
      word = model.settled(copy, {Verdict::reject, Return::word, true}, 0, false);
    }
    model.settlement_unknown(copy, commit, 0);
    model.word_confirmed(copy, word);
    model.check_end(0, true);
    EXPECT_EQ(model.faults().size(), delivered_again ? 0u : 1u);  // or else it is really lost
  }
}

SeedResult play_seed(uint64_t seed, bool verbose) {
  const Outcome outcome = run_seed(seed, verbose);
  if (outcome.faults.empty()) return SeedResult::passed;
  std::printf("%s", report(seed, outcome).c_str());
  return SeedResult::failed;
}

}  // namespace
}  // namespace tarry::sim

int main(int argc, char** argv) {
  using tarry::sim::play_seed;
  return tarry::sim::seeds_main({"sim_test", [](uint64_t seed) { return play_seed(seed, false); },
                                 [](uint64_t seed) { return play_seed(seed, true); }},
                                argc, argv);
}
