// Scores what the broker announces (docs/internals/simulation.md, "Days of many queues").
//   days_test [--seeds N] [--from N]    Each seed has 100 queue-days. Without flags, it is a test.
#include <gtest/gtest.h>

#include <iostream>

#include "sim/days/score.h"
#include "tarrymq/runtime/log.h"

namespace tarry::sim::days {
namespace {

constexpr uint64_t kQueuesOfSeed = 20, kDaysOfSeed = 6;

bool is_good(const Score& score) {
  const Score::OfFault all = score.total();
  return 100 * all.in_time >= 99 * all.planted && 100 * score.false_alarms <= score.queue_days &&
         score.disagreements == 0;
}

Score score_of(uint64_t from, uint64_t seeds) {
  Score score;
  for (uint64_t seed = from; seed < from + seeds; ++seed)
    play_days(seed, kQueuesOfSeed, kDaysOfSeed, score);
  for (const std::string& line : score.findings) std::cout << line << '\n';
  std::cout << score.text();
  return score;
}

TEST(Days, TroubleIsAnnouncedInTimeAndHealthyQueuesAreQuiet) {
  const Score score = score_of(1, 2);
  EXPECT_TRUE(is_good(score));
  for (const Score::OfFault& one : score.faults) EXPECT_GT(one.planted, 0U);
  EXPECT_GT(score.outages, 0U);
  EXPECT_EQ(score.right_causes, score.outages);
  EXPECT_EQ(score.right_beginnings, score.outages);
  EXPECT_EQ(score.right_deaths, score.outages);
}

}  // namespace
}  // namespace tarry::sim::days

int main(int argc, char** argv) {
  using namespace tarry::sim::days;
  tarry::set_log_level("error");
  ::testing::InitGoogleTest(&argc, argv);
  if (argc == 1) return RUN_ALL_TESTS();
  std::map<std::string, uint64_t> flags{{"--seeds", 10}, {"--from", 1}};
  for (int i = 1; i < argc; i += 2) {
    const uint64_t value = i + 1 < argc ? std::strtoull(argv[i + 1], nullptr, 10) : 0;
    if (!flags.contains(argv[i]) || value == 0) {
      std::cerr << "usage: days_test [--seeds N] [--from N]\n";
      return 2;
    }
    flags[argv[i]] = value;
  }
  return is_good(score_of(flags["--from"], flags["--seeds"])) ? 0 : 1;
}
