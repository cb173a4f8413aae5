// The kinds of jobs have breakers, and change no order (flow-spec 6).
#include <gtest/gtest.h>

#include <random>

#include "support/flow_world.h"

namespace tarry::test {
namespace {

class Kinds : public FlowWorld {
 protected:
  static constexpr int64_t kDelayMs = 3'600'000;

  Kinds() {
    retry_queue(kDelayMs, 1, 5);
    use_groups();
    flow_.takes_turns = false;
    flow_.breaker_failures = 2;
    flow_.isolate_suspects = true;
  }
};

TEST_F(Kinds, F6_OrderAndPrioritiesHold) {
  identity_.max_priority = 2;
  apply();
  send("a1 a2 a3 b1 a4 c1");
  send("d1 d2", {.priority = 2});
  EXPECT_EQ(gets(3), "d1 d2 a1");
  work(1);
  EXPECT_EQ(seen(), "a2 a3 b1 a4 c1");
  EXPECT_EQ(counts("a"), "0 4 0");
  EXPECT_EQ(figure(Figure::held_back), 0u);
}

TEST_F(Kinds, F6_AnOpenBreakerHoldsOneKindAndTheOthersKeepTheirOrder) {
  identity_.max_priority = 2;
  apply();
  send("x1 x2 a1 x3 a2 a3 b1 x4 a4 b2");
  nack(gets(2));
  EXPECT_EQ(state("x"), GroupState::breaker);
  send("c1 c2", {.priority = 2});
  EXPECT_EQ(drain(), "c1 c2 a1 a2 a3 b1 a4 b2");
  send("a5 a6 b3");
  advance(100);
  EXPECT_EQ(drain(), "x4 x3 a5 a6 b3");
}

TEST_F(Kinds, F6_AnOperatorCanPauseAndPurgeAKind) {
  apply();
  send("a1 x1 a2 a3 y1 b1 x2");
  pause_group("x");
  EXPECT_EQ(purge_group("y"), 1u);
  work(1);
  EXPECT_EQ(seen(), "a1 a2 a3 b1");
  pause_group("x", false);
  EXPECT_EQ(seen(), "x1 x2");
}

TEST_F(Kinds, F6_RetriesGoInTheOrderInWhichTheyCameDue) {
  apply();
  send("a1 b1 c1 c2");
  gets();
  nack("b1");
  ack("c1");
  advance(10);
  nack("a1");
  ack("c2");
  send("c3");
  advance(kDelayMs);
  EXPECT_EQ(gets(), "b1/1 a1/1 c3");
}

TEST_F(Kinds, F6_AStartAndADeploymentKeepTheOrder) {
  apply();
  send("a1 a2 a3 b1 a4 b2");
  end(Outcome::stopped, gets(4));
  EXPECT_EQ(gets(1), "a1/0");
  ack("a1");
  crash_after_a_second();
  EXPECT_EQ(gets(), "a2/0 a3/0 b1/0 a4 b2");
}

TEST_F(Kinds, F6_AHeldKindChangesNoOrderAmongManyOthers) {
  identity_.max_priority = 3;
  apply();
  pause_group("x");
  std::mt19937_64 random(1);
  std::array<std::string, 4> expected;
  for (int n = 0; n < 600; ++n) {
    const auto priority = static_cast<uint8_t>(random() % 4);
    const std::string kind =
        n % 7 == 0 ? "x" : std::string{char('a' + random() % 10), char('a' + random() % 20)};
    send(kind + std::to_string(n), {.priority = priority});
    if (kind != "x") append(expected.at(priority), kind + std::to_string(n));
  }
  work(1);
  EXPECT_EQ(seen(), expected[3] + " " + expected[2] + " " + expected[1] + " " + expected[0]);
}

}  // namespace
}  // namespace tarry::test
