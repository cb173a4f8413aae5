// A breaker holds back only what is failing (flow-spec 19, 22 and 23).
#include <gtest/gtest.h>

#include <random>

#include "support/flow_world.h"

namespace tarry::test {
namespace {

class PartialOutage : public FlowWorld {
 protected:
  PartialOutage() {
    retry_queue(3'600'000, 1, 2);
    flow_.breaker_failures = 5;
  }
  bool is_open() { return figure(Figure::breaker_open) + figure(Figure::groups_breaker_open) > 0; }
  /// So many new messages end in this way, one after the other.
  void run(Outcome outcome, int count, const std::string& key = "a") {
    for (int n = 0; n < count; ++n) {
      const std::string name = key + std::to_string(++sent_);
      send(name);
      ASSERT_EQ(gets(), name);
      end(outcome, name);
    }
  }
  void fail_then_succeed(int failures, int successes = 1) {
    run(Outcome::nack_requeue, failures);
    run(Outcome::ack, successes);
  }
  int failures_until_open(const std::string& key = "a") {
    int count = 0;
    for (; !is_open() && count < 100; ++count) run(Outcome::nack_requeue, 1, key);
    return count;
  }

  int sent_ = 0;
};

/// These cases run once with the queue's breaker and once with that of the group "a".
class Tolerance : public PartialOutage, public ::testing::WithParamInterface<bool> {
 protected:
  Tolerance() {
    if (GetParam()) use_groups();
  }
};
INSTANTIATE_TEST_SUITE_P(OfQueueAndGroup, Tolerance, ::testing::Bool());

TEST_P(Tolerance, F19_AStreakThatEndsInASuccessRaisesTheThreshold) {
  struct Row {
    uint32_t breaker_failures;
    int streak, successes, threshold;
  };
  for (const Row& row : {Row{5, 0, 1, 5}, {5, 1, 1, 8}, {5, 4, 1, 20}, {5, 4, 11, 10},
                         {5, 4, 30, 5}, {9, 2, 1, 16}, {3, 2, 1, 6}, {2, 1, 1, 2}}) {
    queue_.reset();
    flow_.breaker_failures = row.breaker_failures;
    apply();
    fail_then_succeed(row.streak, row.successes);
    EXPECT_EQ(failures_until_open(), row.threshold)
        << row.breaker_failures << " " << row.streak << " " << row.successes;
  }
}

TEST_P(Tolerance, F19_ItEndsAt35) {
  apply();
  for (const int streak : {4, 19, 39}) fail_then_succeed(streak);
  EXPECT_EQ(failures_until_open(), 5 + 35);
}

TEST_P(Tolerance, F19_AfterAHealthyTimeAnOutageOpensItAsEarlyAsEver) {
  apply();
  fail_then_succeed(4);
  fail_then_succeed(19, 1 + 35);
  EXPECT_EQ(failures_until_open(), 5);
}

TEST_P(Tolerance, F19_WorkGoesOnWhileSevenOfTenCallsFail) {
  apply();
  fail_then_succeed(4);
  std::mt19937_64 random(1);
  for (int n = 0; n < 300; ++n) {
    run(random() % 10 < 7 ? Outcome::nack_requeue : Outcome::ack, 1);
    ASSERT_FALSE(is_open()) << n;
  }
}

TEST_P(Tolerance, F19_ItLetsNoMoreMessagesDie) {
  apply();
  fail_then_succeed(4);
  settings_.delivery_limit = 0;
  apply();
  EXPECT_EQ(failures_until_open(), 20);
  EXPECT_EQ(split(dead()).size(), 5u);
}

TEST_P(Tolerance, F28_UnderTheOpenBreakerACrashSetsAMessageAsideOnlyBriefly) {
  flow_.isolate_suspects = true;
  settings_.delivery_limit = 100;
  apply();
  ASSERT_EQ(failures_until_open(), 5);
  send("a9");
  for (int crash = 0; crash < 2; ++crash) {
    advance(50'000);
    const std::string probe = gets();
    ASSERT_TRUE(probe.starts_with("a9")) << probe;
    end(Outcome::channel_closed, probe);
  }
  ASSERT_EQ(delayed(), 6u);
  advance(1000);
  EXPECT_EQ(delayed(), 5u);
}

TEST_F(PartialOutage, F19_AGroupWithoutAPastGoesByTheStreaksOfTheOthers) {
  use_groups();
  apply();
  fail_then_succeed(4);
  EXPECT_EQ(failures_until_open("b"), 20);
  EXPECT_EQ(state("b"), GroupState::breaker);
}

TEST_F(PartialOutage, F22_APollerGetsAProbeAfterEachOneThatWentToAConsumer) {
  apply();
  failures_until_open();
  send("1 2 3 4 5 6");
  EXPECT_EQ(gets(), "");
  work(1);
  EXPECT_EQ(after(100), "6");
  EXPECT_EQ(gets(), "");
  EXPECT_EQ(nack("6"), "");
  EXPECT_EQ(gets(), "5");
  nack("5");
  EXPECT_EQ(gets(), "");
  EXPECT_EQ(after(399), "");
  EXPECT_EQ(nack(after(1)), "");
  EXPECT_EQ(split(ack(gets())).size(), 2u);
  EXPECT_FALSE(is_open());
}

/// The groups "a" and "b" have opened the queue's breaker.
class UntriedGroups : public PartialOutage {
 protected:
  UntriedGroups() {
    use_groups();
    flow_.breaker_failures = 2;
    apply();
    open_queue();
  }
  void open_queue() {
    run(Outcome::nack_requeue, 1, "a");
    run(Outcome::nack_requeue, 1, "b");
    EXPECT_EQ(figure(Figure::breaker_open), 1u);
  }
  /// Returns one message for each of so many groups.
  static std::string tenants(char prefix, int count) {
    std::string names;
    for (int n = 0; n < count; ++n)
      append(names, std::string{prefix, char('a' + n / 26), char('a' + n % 26), '1'});
    return names;
  }
};

TEST_F(UntriedGroups, F23_EachGetsOneDeliveryAtOnceAndTheLastComesFirst) {
  send("a7 c1 c2 d1 d2 b7");
  EXPECT_EQ(gets(), "d1 c1");
  nack("c1");
  EXPECT_EQ(gets(), "");
  ack("d1");
  EXPECT_FALSE(is_open());
  EXPECT_EQ(split(gets()).size(), 4u);
}

TEST_F(UntriedGroups, F23_AConsumerGetsItTooAndItsFailureIsFreeAndChangesNoPause) {
  const uint64_t probe_ms = look().breaker.next_probe_ms;
  work(1);
  advance(50);
  send("c1");
  EXPECT_EQ(seen(), "c1");
  tell("c1", word("", 0));
  EXPECT_EQ(look().breaker.next_probe_ms, probe_ms);
  EXPECT_EQ(after(49), "");
  EXPECT_EQ(after(1), "c1/0");
}

TEST_F(UntriedGroups, F23_FiftyGoAtOnceAndThenOneASecond) {
  send(tenants('t', 60));
  work(1);
  EXPECT_EQ(split(seen()).size(), 50u);
  EXPECT_EQ(split(after(100)).size(), 1u);  // This is the probe, which stays out.
  EXPECT_EQ(after(850), "");
  for (int second = 0; second < 3; ++second) {
    EXPECT_EQ(split(after(100)).size(), 1u);
    EXPECT_EQ(after(900), "");
  }
}

TEST_F(UntriedGroups, F23_EachOpeningAllowsFiftyAgain) {
  send(tenants('t', 50));
  ack(gets());
  act({WaitingAct::drop});
  open_queue();
  send(tenants('u', 60));
  EXPECT_EQ(split(gets()).size(), 50u);
}

TEST_F(UntriedGroups, F23_TheyStillObeyAPause) {
  pause();
  send("c1");
  EXPECT_EQ(gets(), "");
  pause(false);
  EXPECT_EQ(gets(), "c1");
}

}  // namespace
}  // namespace tarry::test
