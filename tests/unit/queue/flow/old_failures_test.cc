// Old bad messages do not hold up a healthy one (flow-spec 19 and 22).
#include <gtest/gtest.h>

#include "support/flow_world.h"

namespace tarry::test {
namespace {

enum class Grouping { none, one_kind, no_keys };

class OldFailures : public FlowWorld, public ::testing::WithParamInterface<Grouping> {
 protected:
  OldFailures() {
    retry_queue(1000, 1, 3);
    flow_.breaker_failures = 5;
    if (GetParam() != Grouping::none) use_groups();
    flow_.takes_turns = GetParam() == Grouping::none;
    apply();
  }
  std::string job(int number) const { return key_ + std::to_string(number); }
  bool is_open() { return figure(Figure::breaker_open) + figure(Figure::groups_breaker_open) > 0; }
  /// Lets 20 messages fail once, each before a success.
  void fail_between_successes() {
    for (int n = 0; n < 20; ++n) {
      send(job(n) + " " + job(100 + n));
      gets();
      nack(job(n));
      ack(job(100 + n));
    }
  }
  /// Fails all others, and returns how long it takes until this message is delivered.
  int64_t wait_for(const std::string& name) {
    for (int64_t ms = 0; ms < 600'000; ms += 100, advance(100)) {
      const std::string got = gets(1);
      if (got.starts_with(name)) return ms;
      nack(got);
    }
    return INT64_MAX;
  }

  const std::string key_ = GetParam() == Grouping::no_keys ? "" : "a";
};
INSTANTIATE_TEST_SUITE_P(Groupings, OldFailures,
                         ::testing::Values(Grouping::none, Grouping::one_kind, Grouping::no_keys));

TEST_P(OldFailures, F19_MessagesThatFailedBeforeASuccessOpenNoBreaker) {
  fail_between_successes();
  for (int n = 300; n < 335; ++n) send(job(n));
  ack(gets());  // These take the tolerance away.
  advance(1000);
  nack(gets());
  EXPECT_FALSE(is_open());
  for (int n = 200; n < 205; ++n) send(job(n));
  nack(gets());
  EXPECT_TRUE(is_open());
}

TEST_P(OldFailures, F19_TheyOpenItBeforeTheyWouldDie) {
  fail_between_successes();
  for (int round = 0; round < 10; ++round) {
    advance(1000);
    nack(gets());
  }
  EXPECT_TRUE(is_open());
  EXPECT_EQ(dead(), "");
}

TEST_P(OldFailures, F19_AfterAStartTheyCountAgain) {
  fail_between_successes();
  crash_after_a_second();
  advance(1000);
  nack(gets());
  EXPECT_TRUE(is_open());
}

TEST_P(OldFailures, F22_TheFirstRetriesOfANewMessageWaitForNoOldOne) {
  for (int n = 0; n < 30; ++n) send(job(n));
  nack(gets());
  EXPECT_EQ(wait_for("none"), INT64_MAX);
  send(job(200));
  EXPECT_LE(wait_for(job(200)), 100);
  for (int retry = 0; retry < 2; ++retry) {
    nack(job(200));
    EXPECT_LE(wait_for(job(200)), 1100);
  }
  nack(job(200));
  EXPECT_GE(wait_for(job(200)), 10'000);
  ack(job(200));
  EXPECT_FALSE(is_open());
}

}  // namespace
}  // namespace tarry::test
