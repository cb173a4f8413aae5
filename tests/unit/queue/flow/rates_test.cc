// The rates of a queue and of its groups (flow-spec 15 to 17).
#include <gtest/gtest.h>

#include "support/flow_world.h"

namespace tarry::test {
namespace {

class Rates : public FlowWorld {
 protected:
  Rates() { retry_queue(1); }
};

/// These cases run once with the queue's rate and once with that of the group "a".
class EitherRate : public Rates, public ::testing::WithParamInterface<bool> {
 protected:
  void set(std::optional<Rate> rate) {
    if (GetParam()) use_groups();
    (GetParam() ? flow_.group_rate : flow_.rate) = rate;
    apply();
  }
};
INSTANTIATE_TEST_SUITE_P(OfQueueAndGroup, EitherRate, ::testing::Bool());

TEST_P(EitherRate, F15_NoWindowHasMoreThanTheBoundAndTheRateIsReached) {
  constexpr double kGapMs = 2.5, kBurst = 3;
  set(Rate{400, 1000, 3});
  work(1);
  send(many("a", 200));
  std::vector<int> times;
  for (int ms = 0, step = 0; ms <= 400; step = ms % 7 + 1, ms += step) {  // Timers are late.
    advance(step);
    times.insert(times.end(), sink_.take().size(), ms);
  }
  for (size_t first = 0; first < times.size(); ++first) {
    for (size_t last = first; last < times.size(); ++last)
      ASSERT_LE(last - first + 1, kBurst + (times[last] - times[first] + 10) / kGapMs);
  }
  EXPECT_GE(times.size(), 0.95 * 400 / kGapMs);
}

TEST_P(EitherRate, F15_IdleTimeSavesUpNoMoreThanTheBurst) {
  set(Rate{10, 1000, 2});
  work(1);
  send("a1");
  EXPECT_EQ(after(3'600'000), "a1");
  send("a2 a3 a4 a5");
  EXPECT_EQ(seen(), "a2 a3");
  EXPECT_EQ(look().rate_reached, !GetParam());
  EXPECT_TRUE(rests());
  EXPECT_EQ(after(39), "");
  EXPECT_EQ(after(11), "a4");
  EXPECT_EQ(after(100), "a5");
}

TEST_P(EitherRate, F15_TheSlowestRateHolds) {
  set(Rate{1, UINT32_MAX});
  work(1);
  send("a1 a2");
  EXPECT_EQ(after(int64_t{UINT32_MAX} - 11), "a1");
  EXPECT_EQ(after(11), "a2");
}

TEST_P(EitherRate, F16_RetriesRequeuesAndGetsCountButPeeksDoNot) {
  set(Rate{1, 1000});
  send("a1 a2");
  EXPECT_EQ(inspect(), "a1 a2");
  EXPECT_EQ(gets(), "a1");
  work(1);
  nack("a1");
  EXPECT_EQ(after(989), "");
  EXPECT_EQ(after(11), "a1/1");
  EXPECT_EQ(recover("a1"), "");
  EXPECT_EQ(after(1000), "a1/2");
  EXPECT_EQ(gets(), "");
}

TEST_P(EitherRate, F17_ARateHoldsWhileNothingIsThere) {
  set(Rate{1, 1000});
  work(1);
  send("a1");
  ack(seen());
  EXPECT_EQ(figure(Figure::groups), 0u);
  advance(500);
  send("a2");
  EXPECT_EQ(after(489), "");
  EXPECT_EQ(after(11), "a2");
}

TEST_P(EitherRate, F17_AHighRateHoldsIfEachMessageEndsBeforeTheNextComes) {
  set(Rate{400, 1000});
  work(1);
  int delivered = 0;
  for (int i = 1; i <= 20; ++i) {
    send("a" + std::to_string(i));
    const std::string got = seen();
    delivered += !got.empty();
    ack(got);
  }
  EXPECT_EQ(delivered, 5);  // These are the burst, and four for 10 ms.
}

TEST_F(Rates, F17_ThePurgeOfAGroupLeavesItsRate) {
  use_groups();
  flow_.group_rate = Rate{1, 1000};
  apply();
  work(1);
  send("a1 a2");
  ack(seen());
  EXPECT_EQ(purge_group("a"), 1u);
  send("a3");
  EXPECT_EQ(after(989), "");
  EXPECT_EQ(after(11), "a3");
}

TEST_P(EitherRate, F17_AChangedRateAppliesToAWaitThatHasBegun) {
  set(Rate{1, 3'600'000});
  work(1);
  send("a1 a2 a3 a4 a5");
  EXPECT_EQ(after(500), "a1");
  set(Rate{1, 1000});
  EXPECT_EQ(after(489), "");
  EXPECT_EQ(after(11), "a2");
  set(Rate{1, 60'000});
  EXPECT_EQ(after(59'000), "");
  EXPECT_EQ(after(1000), "a3");
  set(std::nullopt);
  EXPECT_EQ(seen(), "a4 a5");
}

TEST_P(EitherRate, F17_AStartAllowsOneNewBurst) {
  set(Rate{1, 3'600'000, 2});
  send("a1 a2 a3 a4 a5");
  EXPECT_EQ(drain(), "a1 a2");
  restart();
  EXPECT_EQ(drain(), "a3 a4");
}

TEST_F(Rates, F16_ADeliveryNeedsBothRatesAndAWaitingGroupHoldsUpNoOther) {
  use_groups();
  flow_.rate = Rate{10, 1000};
  except("a", {.rate = Rate{1, 1000}});
  apply();
  work(1);
  send("a1 a2 b1 b2");
  EXPECT_EQ(seen(), "a1");
  EXPECT_EQ(state("a"), GroupState::rate);
  EXPECT_EQ(after(100), "b1");
  EXPECT_EQ(after(100), "b2");
  EXPECT_EQ(after(750), "");
  send("b3");
  EXPECT_EQ(seen(), "b3");
  EXPECT_EQ(after(50), "");
  EXPECT_EQ(after(50), "a2");
}

TEST_F(Rates, F16_AMessageThatExpiresSpendsNothing) {
  flow_.rate = Rate{1, 1000};
  apply();
  send("1");
  send("2", {.expiration = "10"});
  send("3");
  work(1);
  EXPECT_EQ(after(1000), "1 3");
}

}  // namespace
}  // namespace tarry::test
