// Long runs of the whole broker but its sockets, with crashes and a failing disk. Each seed has one
// of two workloads (docs/internals/simulation.md).
#include <gtest/gtest.h>

#include <cstdio>
#include <iostream>

#include "sim/mix/world.h"
#include "sim/retry_world.h"
#include "sim/seeds.h"
#include "tarrymq/runtime/log.h"

namespace tarry::sim {
namespace {

constexpr uint64_t kSeedsATest = 200, kFirstSeedWithIds = 601;

std::string report(uint64_t seed, const Outcome& outcome) {
  std::string text =
      "seed " + std::to_string(seed) + " fails at step " + std::to_string(outcome.steps) + ":\n";
  for (const auto& fault : outcome.faults) text += "  " + fault + "\n";
  return text;
}

/// The workloads get about the same time, because a seed of retries takes three times as long.
Outcome run_seed(uint64_t seed, bool verbose = false) {
  if (seed % 4 == 0) return RetryWorld(seed, verbose).run();
  const bool is_late = seed >= kFirstSeedWithIds;
  return mix::World(seed, is_late && seed % 2 == 1, is_late && seed % 2 == 0, verbose).run();
}

class Simulation : public testing::TestWithParam<uint64_t> {};

TEST_P(Simulation, NothingIsLostDoubledEarlyOrStalled) {
  (void)set_log_level("off");  // damage is reported at each crash
  std::map<std::string_view, uint64_t> counts;
  for (uint64_t seed = GetParam(); seed < GetParam() + kSeedsATest; ++seed) {
    const Outcome outcome = run_seed(seed);
    ASSERT_TRUE(outcome.faults.empty()) << report(seed, outcome);
    for (const auto& [what, count] : outcome.counts) counts[what] += count;
  }
  for (const char* what :
       {"crashes", "restarts", "disk failures", "files written over", "deliveries", "retries",
        "dead letters", "fed copies", "replayed copies", "deliveries with a due time",
        "overdue deliveries", "messages in the trash", "messages that an operator acted on",
        "messages that were held up for a reason"})
    EXPECT_GT(counts[what], 10U) << "The seeds reach too few " << what;
  if (GetParam() < kFirstSeedWithIds) return;
  for (const char* what :
       {"replaced messages", "cancelled messages", "duplicates", "repeated publishes",
        "cancels in transactions", "mandatory cancels that hit", "mandatory cancels that missed",
        "changes of id settings", "withdrawals that were demanded", "duplicates that were demanded",
        "duplicates that were owed to the trash", "discarded messages", "deletions"})
    EXPECT_GT(counts[what], 10U) << "The seeds reach too few " << what;
}
INSTANTIATE_TEST_SUITE_P(Seeds, Simulation, testing::Range<uint64_t>(1, 801, kSeedsATest));

TEST(SimulationItself, TheSameSeedDoesTheSameAgain) {
  (void)set_log_level("off");
  for (uint64_t seed : {1, 2, 3, 4, 5, 6, 7, 8, 601, 603}) {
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
  if (verbose) {
    for (const auto& [what, count] : outcome.counts) std::cout << what << ": " << count << '\n';
  }
  if (outcome.faults.empty() && verbose) std::printf("The seed passes.\n");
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
