// The breakers of a queue and of its groups (flow-spec 18 to 25).
#include <gtest/gtest.h>

#include "support/flow_world.h"
#include "tarrymq/runtime/log.h"

namespace tarry::test {
namespace {

class Breakers : public FlowWorld {
 protected:
  static constexpr int64_t kDelayMs = 3'600'000;

  Breakers() {
    retry_queue(kDelayMs, 1, 2);
    flow_.breaker_failures = 2;
  }
  bool queue_open() { return figure(Figure::breaker_open) == 1; }
  uint64_t groups_open() { return figure(Figure::groups_breaker_open); }
  /// Returns the next probe, which must be due in exactly `ms`.
  std::string probe(int64_t ms) {
    advance(ms - 1);
    EXPECT_EQ(gets(), "") << "before " << ms << " ms";
    advance(1);
    return gets();
  }
};

/// These cases run once with the queue's breaker and once with that of the group "a".
class EitherBreaker : public Breakers, public ::testing::WithParamInterface<bool> {
 protected:
  EitherBreaker() {
    if (GetParam()) use_groups();
  }
  bool is_open() {
    EXPECT_FALSE(GetParam() && queue_open());
    return queue_open() || groups_open() == 1;
  }
  /// Opens the breaker with a1 and a2, which then wait for an hour.
  void open_before(Names others) {
    apply();
    send("a1 a2 " + others);
    nack(gets(2));
    EXPECT_TRUE(is_open());
  }
};
INSTANTIATE_TEST_SUITE_P(OfQueueAndGroup, EitherBreaker, ::testing::Bool());

TEST_P(EitherBreaker, F18_OnlyAReturnThatTheQueueDelaysIsAFailure) {
  using enum Outcome;
  const std::map<RetryType, std::vector<Outcome>> failures{
      {RetryType::rejections, {reject_requeue, nack_requeue}},
      {RetryType::failed, {reject_requeue, channel_closed}},
      {RetryType::returned, {nack_requeue, timed_out}},
      {RetryType::all, {reject_requeue, nack_requeue, channel_closed, timed_out}}};
  for (const auto& [type, outcomes] : failures) {
    settings_.retry.type = type;
    apply();
    for (const Outcome outcome : {reject_requeue, nack_requeue, channel_closed, timed_out,
                                  recovered, drop, not_delivered}) {
      send("a1 a2 a3");
      end(outcome, gets(2));
      const bool fails = std::ranges::count(outcomes, outcome) > 0;
      EXPECT_EQ(is_open(), fails) << int(type) << " " << int(outcome);
      purge();
    }
  }
}

TEST_P(EitherBreaker, F18_AFailureCountsIfTheMessageDiesAndOtherEndsAreNeither) {
  settings_.delivery_limit = 0;
  settings_.retry.type = RetryType::failed;
  apply();
  send("a1 a2 a3 a4 a5 a6");
  gets(5);
  end(Outcome::reject_requeue, "a1");
  drop("a2");
  tell("a3", word("", std::nullopt, true));
  nack("a4");
  EXPECT_FALSE(is_open());
  tell("a5", word(""));
  EXPECT_TRUE(is_open());
  EXPECT_EQ(split(dead()).size(), 5u);
}

TEST_P(EitherBreaker, F19_AStreakCountsDifferentMessagesSinceTheLastSuccess) {
  settings_.delivery_limit = 20;
  apply();
  send("a1");
  for (int n = 0; n < 5; ++n) tell(gets(), word("", 0));
  EXPECT_FALSE(is_open());
  send("a2 a3 a4");
  gets();
  ack("a2");
  nack("a3");
  EXPECT_FALSE(is_open());
  nack("a4");
  EXPECT_TRUE(is_open());
}

TEST_F(Breakers, F19_TheQueueCountsGroupsAndEachMessageWithoutAKey) {
  use_groups();
  flow_.breaker_failures = 3;
  apply();
  send("a1 a2 a3 a4 b1 1 2");
  gets();
  nack("a1 a2 a3 a4 1");
  EXPECT_EQ(groups_open(), 1u);
  EXPECT_EQ(state("a"), GroupState::breaker);
  EXPECT_FALSE(queue_open());
  send("a5 c1");
  EXPECT_EQ(gets(), "c1");
  nack("2");
  EXPECT_TRUE(queue_open());
  EXPECT_EQ(groups_open(), 0u);  // The service explains the failures of "a".
}

TEST_F(Breakers, F19_TheQueueOpensWhenAllItsGroupsFail) {
  use_groups();
  flow_.breaker_failures = 3;
  apply();
  send("a1 a2 a3 b1 b2");
  gets();
  nack("a1 a2 a3");
  EXPECT_FALSE(queue_open());
  nack("b1");
  EXPECT_TRUE(queue_open());
}

TEST_F(Breakers, F19_TheSuccessOfAnotherGroupEndsOnlyTheStreakOfTheQueue) {
  use_groups();
  apply();
  send("a1 a2 b1 b2 c1");
  gets();
  nack("a1");
  ack("b1");
  nack("a2");
  ack("b2");
  nack("c1");
  EXPECT_EQ(groups_open(), 1u);
  EXPECT_FALSE(queue_open());
}

TEST_F(Breakers, F19_AGroupWithoutMessagesForgetsItsStreak) {
  use_groups();
  settings_.delivery_limit = 0;
  apply();
  send("a1");
  nack(gets());
  send("a2 a3 a4");
  nack(gets(1));
  EXPECT_EQ(groups_open(), 0u);
  nack(gets(1));
  EXPECT_EQ(groups_open(), 1u);
}

TEST_F(Breakers, F19_GroupsLetNoMoreMessagesDieThanAQueueWithoutThem) {
  flow_.breaker_hold_max_ms = 100 * kDelayMs;
  use_groups(GroupOrder::keep);
  flow_.breaker_failures = 5;
  apply();
  for (int n = 0; n < 30; ++n) {
    send(std::string(1, "abc"[n % 3]) + std::to_string(n));
    for (int attempt = 0; attempt < 3; ++attempt) {
      nack(gets());
      advance(kDelayMs);
    }
  }
  EXPECT_EQ(split(dead()).size(), 4u);
  EXPECT_TRUE(queue_open());
}

TEST_P(EitherBreaker, F22_ANewMessageDoesNotWaitForThePauseOfOldProbes) {
  open_before("a3");
  for (const int64_t pause_ms : {100, 100, 100, 800}) tell(probe(pause_ms), word("", 0));
  send("a4 a5");
  nack(probe(100));
  EXPECT_EQ(probe(3200), "a4");
}

TEST_F(Breakers, F23_AGroupThatHasNotFailedIsProbedFirst) {
  use_groups();
  flow_.breaker_probe_max_ms = 100;
  apply();
  send("a1 b1 c1 a2 b2 c2 a3 b3 c3");
  nack(gets(2));
  advance(100);
  EXPECT_EQ(gets(), "c1");
  nack("c1");
  nack(probe(100));
  send("d1");
  advance(100);
  EXPECT_EQ(gets(), "d1");
  ack("d1");
  EXPECT_EQ(split(drain()).size(), 5u);
}

TEST_P(EitherBreaker, F20_DuringAStreakNewMessagesGoAheadOfTheOthersOfTheirPriority) {
  identity_.max_priority = 1;
  flow_.breaker_failures = 5;
  apply();
  send("a0");
  send("a1 a2 a3 a4", {.priority = 1});
  recover(gets(1));
  EXPECT_EQ(gets(2), "a1/1 a2");
  recover("a1");
  tell("a2", word("", 0));
  EXPECT_EQ(gets(), "a3 a4 a2/1 a1/2 a0");
  ack("a3");
  recover("a4");
  send("a5", {.priority = 1});
  EXPECT_EQ(gets(), "a4/1 a5");
}

TEST_F(Breakers, F20_TheLineOfNewMessagesGoesFirstButOrderHolds) {
  use_groups(GroupOrder::keep);
  flow_.breaker_failures = 5;
  apply();
  send("a1 a2 b1 c1 d1");
  tell(gets(1), word("", 0));
  EXPECT_EQ(gets(), "b1 c1 d1 a1/1");
}

TEST_F(Breakers, F20_TheStreakOfTheQueueAlsoActsWithinGroupsThatHaveNone) {
  use_groups();
  flow_.breaker_failures = 5;
  apply();
  send("a1 b1 b2 1");
  gets();
  recover("b1 b2 1");
  send("b3 2");
  tell("a1", word("", 0));
  EXPECT_EQ(gets(2), "b3 2");
}

TEST_P(EitherBreaker, F21_AReturnUnderItKeepsItsCounterAndItsErrorText) {
  apply();
  send("a1 a2 a3");
  gets();
  recover("a3");
  recover(gets());
  EXPECT_EQ(gets(), "a3/2");  // It has reached the limit.
  nack("a1 a2");
  tell("a3", word("down", 10));
  EXPECT_EQ(delayed(), 3u);
  EXPECT_EQ(probe(100), "a3/2");
  EXPECT_EQ(out_.at("a3").last_error, "down");
  recover("a3");
  EXPECT_EQ(probe(200), "a3/2");
  end(Outcome::channel_closed, "a3");
  EXPECT_EQ(probe(400), "a3/2");
  EXPECT_EQ(figure(Figure::free_returns), 3u);
  EXPECT_EQ(dead(), "");
  ack("a3");
  advance(kDelayMs);
  EXPECT_EQ(gets(), "a1/1 a2/1");  // The failures that opened it were not free.
}

TEST_P(EitherBreaker, F21_ADeadLetterShowsTheCountOfAFreeReturn) {
  apply();
  send("a1 a2");
  send("a3", {.expiration = "5000"});
  gets();
  recover("a3");
  EXPECT_EQ(gets(), "a3/1");
  nack("a1 a2 a3");
  restart();
  advance(5000);
  ASSERT_EQ(letters_->letters.size(), 1u);
  const FieldTable headers = letters_->letters[0].headers();
  ASSERT_TRUE(headers.find("x-delivery-count"));
  EXPECT_EQ(*headers.find("x-delivery-count"), FieldValue::int64(1));
}

TEST_P(EitherBreaker, F21_OneNackOfManyIsFreeFromTheOpeningOn) {
  apply();
  send("a1 a2 a3 a4");
  nack(gets());
  on_shard([&] { queue_->close_breakers(); });
  advance(kDelayMs);
  EXPECT_EQ(gets(), "a1/1 a2/1 a3/0 a4/0");
}

TEST_P(EitherBreaker, F21_TheFlagOfAFreeReturnSurvivesPeeksAndStarts) {
  open_before("a3 a4 a5");
  tell(probe(100), word("", 10));
  recover(probe(200));
  for (int round = 0; round < 3; ++round) {
    EXPECT_EQ(inspect(), "a5/0 a3/0 a4") << round;
    EXPECT_EQ(inspect(), "a5/0 a3/0 a4") << round;
    round == 0 ? crash_after_a_second() : restart();
  }
  EXPECT_EQ(gets(), "a5/0 a3/0 a4");
}

TEST_P(EitherBreaker, F21_AProbeFromTheEndIsTheOnlyOneFlaggedAfterACrash) {
  open_before("a3 a4 a5");
  EXPECT_EQ(probe(100), "a5");
  crash_after_a_second();
  EXPECT_EQ(gets(), GetParam() ? "a5/0 a3 a4" : "a3 a4 a5/0");
}

TEST_P(EitherBreaker, F21_TtlsTheMaximumAgeAndRejectionsStillKill) {
  settings_.retry.max_age_ms = 50;
  open_before("");
  send("a3", {.expiration = "20"});
  send("a4 a5");
  nack(probe(100));
  drop(probe(200));
  EXPECT_EQ(dead(), "a3:expired a5:max_age a4:rejected");
  EXPECT_TRUE(is_open());
}

TEST_F(Breakers, F21_FailuresUnderABreakerAddToNoStreak) {
  use_groups();
  apply();
  send("a1 a2 a3 b1 c1 c2 c3 d1");
  gets();
  nack("a1 a2");
  ack("b1");
  nack("a3");
  nack("d1");
  EXPECT_FALSE(queue_open());
  nack("c1");
  EXPECT_TRUE(queue_open());
  nack("c2 c3");
  EXPECT_EQ(groups_open(), 1u);
}

TEST_F(Breakers, F21_AStrictGroupDoesNotHaltAtTheLimit) {
  use_groups(GroupOrder::strict);
  settings_.delivery_limit = 0;
  apply();
  send("a1 b1 c1 c2");
  nack(gets());
  EXPECT_EQ(figure(Figure::groups_halted), 2u);
  EXPECT_EQ(state("c"), GroupState::retrying);
}

TEST_P(EitherBreaker, F22_ThePauseDoublesFromTheSettlementUpToTheMaximum) {
  flow_.breaker_probe_max_ms = 1000;
  open_before(many("a1", 8));
  for (const int64_t pause_ms : {100, 200, 400, 800, 1000, 1000}) {
    const std::string one = probe(pause_ms);
    EXPECT_EQ(split(one).size(), 1u);
    advance(900);
    EXPECT_EQ(gets(), "");
    nack(one);
  }
}

TEST_P(EitherBreaker, F22_AnUnsettledProbeHoldsUpTheNextOnlyForTheMaximum) {
  flow_.breaker_probe_max_ms = 60;
  open_before("a3 a4 a5");
  work(1);
  EXPECT_TRUE(rests());
  EXPECT_EQ(after(10), "a5");
  EXPECT_EQ(after(59), "");
  EXPECT_EQ(after(1), "a3");
  advance(30);
  nack("a5");  // It is not the latest probe.
  EXPECT_EQ(after(30), "a4");
}

TEST_P(EitherBreaker, F22_AProbeObeysPausesAndRatesAndWaitsForAMessage) {
  flow_.rate = Rate{1, 5000, 3};
  open_before("");
  work(1);
  advance(200);
  pause();
  send("a3 a4");
  EXPECT_EQ(seen(), "");
  pause(false);
  EXPECT_EQ(seen(), "a4");
  nack("a4");
  EXPECT_EQ(after(4700), "");
  EXPECT_EQ(after(100), "a3");
}

TEST_F(Breakers, F22_AProbeObeysTheLimitAndThePauseOfItsGroup) {
  use_groups();
  flow_.group_limit = 1;
  except("p", {.paused = true});
  apply();
  send("a1 b1 c1 c2 p1");
  gets();
  nack("a1 b1");
  EXPECT_EQ(probe(100), "");
  nack("c1");
  EXPECT_EQ(gets(), "c2");
}

TEST_P(EitherBreaker, F23_ProbesTakeTheNewestAndTheOldestByTurnsAndThenTheUsualOrder) {
  flow_.breaker_probe_max_ms = 100;
  open_before("a3 a4 a5 a6 a7");
  std::string probes;
  for (int n = 0; n < 9; ++n) {
    const std::string one = probe(100);
    append(probes, one);
    tell(one, word("", 0));
  }
  EXPECT_EQ(probes, "a7 a3 a6 a4 a5 a5/0 a5/0 a7/0 a3/0");
}

TEST_P(EitherBreaker, F23_ARetryThatIsAlwaysDueIsNotEveryProbe) {
  flow_.breaker_probe_max_ms = 100;
  for (const bool isolates : {false, true}) {
    flow_.isolate_suspects = isolates;
    open_before("a3 a4");
    end(Outcome::channel_closed, probe(100));
    std::string probes;
    for (int n = 0; n < 5; ++n) {
      const std::string one = probe(100);
      append(probes, one);
      tell(one, word("", 1));
    }
    EXPECT_NE(probes.find("a4/0"), std::string::npos) << probes;
    purge();
  }
}

TEST_F(Breakers, F23_TheBacklogsOfFailingGroupsDoNotSupplyEveryProbe) {
  use_groups();
  apply();
  send("a1 b1 c1 a2 b2 a3 b3");
  gets(3);
  nack("a1 b1");
  end(Outcome::channel_closed, "c1");
  EXPECT_EQ(probe(100), "c1/0");
}

TEST_P(EitherBreaker, F23_APeekDoesNotChangeWhichMessageIsTheNewest) {
  open_before("a3 a4 a5");
  EXPECT_EQ(inspect(), "a3 a4 a5");
  EXPECT_EQ(probe(100), "a5");
  nack("a5");
  EXPECT_EQ(probe(200), "a3");
}

TEST_F(Breakers, F23_AQueueWithGroupsProbesTheLastAndTheFirstGroupInOrder) {
  use_groups(GroupOrder::keep);
  apply();
  send("a1 b1 c1 d1 e1 e2 c2");
  nack(gets(2));
  std::string untried;  // These use up what may go without a probe.
  for (int n = 1; n <= 50; ++n) append(untried, std::string(n, 'u') + "1");
  send(untried);
  nack(gets());
  EXPECT_EQ(probe(100), "e1");
  tell("e1", word("", 0));
  EXPECT_EQ(probe(200), "c1");
  nack("c1");
  EXPECT_EQ(probe(400), "d1");
  nack("d1");
  EXPECT_EQ(probe(800), "e1/0");
}

TEST_P(EitherBreaker, F24_AnySuccessClosesItAndEndsTheStreak) {
  apply();
  send("a1 a2 a3 a4 a5 a6");
  gets(3);
  nack("a1 a2");
  work(1);
  EXPECT_EQ(end(Outcome::auto_ack, "a3"), "a4 a5 a6");
  nack("a4 a5");  // That streak has left a tolerance of 1.
  EXPECT_FALSE(is_open());
  nack("a6");
  send("a7");
  EXPECT_EQ(after(99), "");
  EXPECT_EQ(after(1), "a7");  // The pauses begin anew.
}

TEST_F(Breakers, F24_ASuccessLeavesTheBreakersOfOtherGroupsOpen) {
  use_groups();
  apply();
  send("a1 a2 b1 b2 b3 c1");
  gets();
  nack("a1 a2");
  ack("b3");
  nack("b1 c1");
  ASSERT_TRUE(queue_open());
  ack("b2");
  EXPECT_FALSE(queue_open());
  EXPECT_EQ(state("a"), GroupState::breaker);
}

TEST_P(EitherBreaker, F24_ItClosesWhenNoMessageIsLeft) {
  open_before("a3");
  drop(probe(100));
  EXPECT_TRUE(is_open());
  act({WaitingAct::drop});
  EXPECT_FALSE(is_open());
  open_before("a3");
  purge();
  EXPECT_FALSE(is_open());
  send("a4 a5");
  nack(gets(1));
  EXPECT_FALSE(is_open());
}

TEST_P(EitherBreaker, F24_AnOperatorClosesItOrTakesItsSettingAway) {
  open_before("a3 a4 a5");
  work(1, 1);
  on_shard([&] { queue_->close_breakers(); });
  EXPECT_FALSE(is_open());
  EXPECT_EQ(nack(seen()), "a4");
  EXPECT_EQ(nack("a4"), "");
  flow_.breaker_failures = 0;
  apply();
  EXPECT_FALSE(is_open());
  EXPECT_EQ(seen(), "a5");
}

TEST_P(EitherBreaker, F25_AfterTheHoldReturnsCountWhileTheProbesGoOn) {
  flow_.breaker_hold_max_ms = 101;
  settings_.delivery_limit = 1;
  open_before("a3");
  tell(probe(100), word("", 0));
  EXPECT_EQ(probe(100), "a3/0");
  tell("a3", word("", 0));
  EXPECT_EQ(probe(100), "a3/1");
  nack("a3");
  EXPECT_EQ(dead(), "a3:delivery_limit");
  EXPECT_TRUE(is_open());
}

TEST_P(EitherBreaker, F25_AStartClosesIt) {
  open_before("a3 a4");
  restart();
  EXPECT_FALSE(is_open());
  EXPECT_EQ(gets(), "a3 a4");
}

TEST_P(EitherBreaker, TheLogNamesItOnceWhenItsFirstProbeFails) {
  const uint64_t before = last_log_line();
  flow_.breaker_probe_max_ms = 100;
  open_before(many("a1", 20));
  EXPECT_TRUE(recent_log_lines(before, 10, "warning").empty());
  for (int n = 0; n < 15; ++n) tell(probe(100), word("timeout"));
  const std::vector<LogLine> lines = recent_log_lines(before, 10, "warning");
  ASSERT_EQ(lines.size(), 1u);
  EXPECT_NE(lines[0].text.find(GetParam() ? "group 'a'" : "its breaker"), std::string::npos);
  EXPECT_NE(lines[0].text.find("timeout"), std::string::npos);
}

TEST_F(Breakers, AnOperatorSeesItsTimesAndTheLastError) {
  apply();
  send("1 2 3");
  gets(2);
  tell("1", word("no route to host"));
  nack("2");
  BreakerLook breaker = look().breaker;
  EXPECT_TRUE(breaker.open && breaker.spares);
  EXPECT_EQ(breaker.opened_ms, now());
  EXPECT_EQ(breaker.next_probe_ms, now() + 100);
  EXPECT_EQ(breaker.last_error, "no route to host");
  tell(probe(100), word("timeout"));
  breaker = look().breaker;
  EXPECT_EQ(breaker.next_probe_ms, now() + 200);
  EXPECT_EQ(breaker.last_error, "timeout");
}

}  // namespace
}  // namespace tarry::test
