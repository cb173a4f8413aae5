// Messages that were lost with a consumer go out alone (flow-spec 26 to 29).
#include <gtest/gtest.h>

#include "support/flow_world.h"

namespace tarry::test {
namespace {

/// Each case runs without groups and with them.
class Suspected : public FlowWorld, public ::testing::WithParamInterface<bool> {
 protected:
  Suspected() {
    retry_queue(1000, 1, 2);
    flow_.isolate_suspects = true;
    if (GetParam()) use_groups();
  }
  void make_suspects(Names names) {
    apply();
    send(names);
    end(Outcome::channel_closed, gets());
  }
  uint64_t suspects() { return figure(Figure::suspects); }
};
INSTANTIATE_TEST_SUITE_P(WithAndWithoutGroups, Suspected, ::testing::Bool());

TEST_P(Suspected, F26_AKillerDiesAndTheOthersKeepTheirCounters) {
  apply();
  send("a1 a2 a3");
  work(1);
  EXPECT_EQ(seen(), "a1 a2 a3");
  lose(1);
  EXPECT_EQ(suspects(), 3u);
  EXPECT_EQ(figure(Figure::free_returns), 3u);
  work(2);
  EXPECT_EQ(seen(), "a1/0");
  EXPECT_EQ(ack("a1"), "a2/0 a3/0");
  for (uint64_t id = 3; id <= 6; ++id) {
    lose(id - 1);
    work(id);
    EXPECT_EQ(seen(), id < 6 ? "a2/" + std::to_string(id - 3) : "a3/0");
  }
  EXPECT_EQ(dead(), "a2:delivery_limit");
  EXPECT_EQ(suspects(), 1u);
}

TEST_P(Suspected, F28_OnAFullDiskTheOthersGoFirst) {
  apply();
  send("a1 b1 c1");
  end(Outcome::channel_closed, gets(1));
  fill_disk();
  EXPECT_EQ(drain(), "b1 c1 a1/0");
}

TEST_P(Suspected, F26_ATimeoutIsALossEvenAtTheLimitButARecoverIsNone) {
  settings_.delivery_limit = 1;
  apply();
  send("a1");
  recover(gets());
  EXPECT_EQ(suspects(), 0u);
  end(Outcome::timed_out, gets());
  EXPECT_EQ(suspects(), 1u);
  EXPECT_EQ(gets(), "a1/1");
}

TEST_P(Suspected, F26_ALossThatTheQueueDelaysWaitsAndThenGoesAlone) {
  settings_.retry.type = RetryType::all;
  make_suspects("a1 a2");
  EXPECT_EQ(delayed(), 2u);
  work(1);
  send("a3");
  EXPECT_EQ(after(1000), "a3");
  send("a4");
  EXPECT_EQ(seen(), "");
  EXPECT_EQ(ack("a3"), "a1/0");
  EXPECT_EQ(ack("a1"), "a2/0");
  EXPECT_EQ(ack("a2"), "a4");
}

TEST_P(Suspected, F26_ItNeedsNoRetries) {
  settings_ = {};
  make_suspects("a1 a2");
  EXPECT_EQ(gets(), "a1/0");
}

TEST_P(Suspected, F27_ASuspectIsAloneOnAllChannelsOfItsConnection) {
  make_suspects("a1");
  send("a2 a3");
  work(1);
  ConsumeRequest second = worker(2);
  second.from = from(1);
  second.channel = 2;
  consume(second);
  EXPECT_EQ(seen(), "a1/0");
  EXPECT_EQ(gets(1, 1), "");
  EXPECT_TRUE(rests());
  EXPECT_EQ(gets(1, 3), "a2");
  cancel(1);
  EXPECT_EQ(seen(), "");
  EXPECT_EQ(ack("a1"), "a3");
}

TEST_P(Suspected, F27_AGetOrACancelledConsumerKeepsItsConnectionBusy) {
  apply();
  send("a1 a2 a3");
  gets(1, 1);
  work(2, 1);
  cancel(2);
  seen();
  end(Outcome::channel_closed, gets(1, 3));
  EXPECT_EQ(gets(1, 1) + gets(1, 2), "");
  ack("a2");
  EXPECT_EQ(gets(1, 2), "a3/0");
}

TEST_P(Suspected, F27_DeliveriesFromBeforeTheSettingCount) {
  flow_.isolate_suspects = false;
  apply();
  send("a1 a2");
  work(1, 1);
  work(2, 1);
  seen();
  flow_.isolate_suspects = true;
  apply();
  lose(2);
  EXPECT_EQ(gets(1, 1), "");
  EXPECT_EQ(ack("a1"), "a2/0");
}

TEST_P(Suspected, F27_ASuspectStaysOneAfterAPeekOrAFailedSend) {
  make_suspects("a1 a2");
  send("a3");
  EXPECT_EQ(inspect(), "a1/0 a2/0 a3");
  end(Outcome::not_delivered, gets());
  EXPECT_EQ(suspects(), 2u);
  EXPECT_EQ(gets(), "a1/0 a2/0");
}

TEST_P(Suspected, F27_ASuspectGoesAloneOnAFullDisk) {
  apply();
  send("a1 a2");
  gets();
  fill_disk();
  end(Outcome::channel_closed, "a1 a2");
  work(1);
  EXPECT_EQ(after(1001), "a1/0");
  const std::string next = ack("a1");
  EXPECT_EQ(next + after(1001), "a2/0");
}

TEST_P(Suspected, F28_AnIdleConnectionTakesASuspectBeforeRetriesAndPriorities) {
  identity_.max_priority = 1;
  apply();
  send("a1 a2");
  gets();
  nack("a1");
  end(Outcome::channel_closed, "a2");
  send("a3", {.priority = 1});
  advance(1000);
  EXPECT_EQ(drain(), "a2/0 a3 a1/1");
}

TEST_P(Suspected, F28_TheConnectionWithTheFewestDeliveriesRunsEmptyWhileOthersGoOn) {
  apply();
  send(many("a", 10));
  work(1, 3);
  work(2, 2);
  work(3, 1);
  EXPECT_EQ(seen(), "a0 a1 a2 a3 a4 a5");
  EXPECT_EQ(lose(3), "");
  EXPECT_EQ(ack("a3"), "");
  EXPECT_TRUE(rests());
  EXPECT_EQ(ack("a0"), "a6");
  EXPECT_EQ(ack("a4"), "a5/0");
  EXPECT_EQ(holder("a5"), 2u);
  EXPECT_EQ(ack("a1"), "a7");
  EXPECT_EQ(ack("a5"), "a8 a9");
}

TEST_P(Suspected, F28_OthersGoOnWhileOneConnectionWorksThroughTheSuspects) {
  apply();
  send(many("a", 8));
  work(1, 2);
  work(2, 2);
  seen();
  lose(2);
  work(3, 2);
  EXPECT_EQ(seen(), "a2/0");
  EXPECT_EQ(ack("a2"), "a3/0");
  EXPECT_EQ(ack("a0"), "a4");
}

TEST_P(Suspected, F28_OnlyTheSingleActiveConsumerCounts) {
  identity_.single_active_consumer = true;
  apply();
  send(many("a", 5));
  gets(1);
  work(1, 2);
  work(2, 2);
  EXPECT_EQ(end(Outcome::channel_closed, "a0"), "a1 a2");
  EXPECT_EQ(ack("a1"), "");
  EXPECT_EQ(ack("a2"), "a0/0");
  EXPECT_EQ(holder("a0"), 1u);
}

TEST_P(Suspected, F28_ASuspectIsAProbeOnlyIfNothingIsNew) {
  flow_.breaker_failures = 1;
  apply();
  send("a1 a2 a3");
  gets(2);
  end(Outcome::channel_closed, "a1");
  nack("a2");
  work(1);
  EXPECT_EQ(after(100), "a3");
  nack("a3");
  EXPECT_EQ(after(200), "a1/0");
}

TEST_P(Suspected, F28_CreditOfAChannelIsNotPassedBackAndForth) {
  make_suspects("a1");
  send("a2");
  ConsumeRequest request = worker(1);
  request.channel_limited = true;
  consume(request);
  on_shard([&] { queue_->grant(ConsumerId(1), 5); });
  EXPECT_EQ(seen(), "a1/0");
  EXPECT_EQ(sink_.wanted.size(), 1u);
  std::string next = ack("a1");
  if (sink_.wanted.size() == 2) on_shard([&] { queue_->grant(ConsumerId(1), 5); });
  EXPECT_EQ(next + seen(), "a2");
}

TEST_P(Suspected, F29_AnySettlementByTheConsumerEndsTheSuspicion) {
  make_suspects("a1 a2 a3 a4 a5");
  nack(gets(1));
  tell(gets(1), word(""));
  drop(gets(1));
  ack(gets(1));
  recover(gets());
  EXPECT_EQ(suspects(), 0u);
  advance(1000);
  EXPECT_EQ(gets(), "a1/1 a2/1 a5/1");
  end(Outcome::channel_closed, "a1");
  EXPECT_EQ(gets(1, 1), "a1/1");  // That was a first loss again.
}

TEST_P(Suspected, F29_AStartOrTheEndOfTheSettingClearsAll) {
  make_suspects("a1 a2");
  crash_after_a_second();
  EXPECT_EQ(suspects(), 0u);
  EXPECT_EQ(gets(), "a1/0 a2/0");
  end(Outcome::channel_closed, "a1 a2");
  work(1);
  flow_.isolate_suspects = false;
  apply();
  EXPECT_EQ(seen(), "a1/0 a2/0");
  EXPECT_EQ(suspects(), 0u);
}

TEST_P(Suspected, F29_ASuspectThatIsRemovedHoldsNothingUp) {
  settings_.message_ttl_ms = 500;
  make_suspects("a1");
  advance(500);
  EXPECT_EQ(suspects(), 0u);
  make_suspects("a2");
  purge();
  EXPECT_EQ(suspects(), 0u);
  make_suspects("a3");
  EXPECT_EQ(redrive(), 1u);
  EXPECT_EQ(suspects(), 0u);
  send("a4 a5");
  EXPECT_EQ(gets(), "a4 a5");
}

TEST_P(Suspected, F26_AnOrderlyStopDelaysIsolatesAndOpensNothing) {
  settings_.retry.type = RetryType::all;
  flow_.breaker_failures = 1;
  apply();
  send("a1 a2 a3");
  work(1);
  seen();
  lose(1, Outcome::stopped);
  work(2);
  EXPECT_EQ(seen(), "a1/0 a2/0 a3/0");
  cancel(2);
  nack("a1 a2");
  recover("a3");
  EXPECT_EQ(gets(), "a1/0 a2/0 a3/0");
}

TEST_P(Suspected, F26_DeploymentsWithinOneBacklogCostNoAttempt) {
  settings_.delivery_limit = 0;
  apply();
  send(many("a", 300));
  for (uint64_t id = 1; id <= 30; ++id) {
    work(id, 250);
    seen();
    for (int n = 0; n < 5; ++n) ack(std::string(out_.begin()->first));
    lose(id, id % 4 == 0 ? Outcome::channel_closed : Outcome::stopped);
  }
  EXPECT_EQ(dead(), "");
  EXPECT_EQ(split(drain()).size(), 150u);
}

TEST_P(Suspected, F27_RoundsDoubleAndEndAfterFiveSeconds) {
  make_suspects(many("a", 8));
  send("a8");
  work(1);
  EXPECT_EQ(after(4999), "a0/0");
  EXPECT_EQ(after(1), "a1/0 a2/0");
  EXPECT_EQ(ack("a1"), "");
  EXPECT_EQ(ack("a2"), "a3/0 a4/0 a5/0 a6/0");
  EXPECT_EQ(after(5000), "a7/0");
  EXPECT_EQ(after(5000), "a8");
  EXPECT_TRUE(rests());
}

TEST_P(Suspected, F28_NeitherALongJobNorAHungWorkerKeepsASuspectWaiting) {
  apply();
  send("a1 a2 a3 a4");
  gets(1);
  work(1, 1);
  advance(5000);
  work(2);
  EXPECT_EQ(end(Outcome::channel_closed, "a1"), "a2 a3 a4");
  send("a5");
  EXPECT_EQ(after(4999), "");
  EXPECT_EQ(after(1), "a1/0");
  EXPECT_EQ(ack("a1"), "a5");
}

// The worker does one job at a time. "a1" is a task that it only holds, and "a3" ends it.
TEST_P(Suspected, F29_OnlyTheMessageThatEndsItsWorkerDiesHoweverLongThatTakes) {
  apply();
  uint64_t id = 0;
  for (const Outcome outcome : {Outcome::channel_closed, Outcome::stopped}) {
    for (const int seconds : {0, 3, 7, 12, 30}) {
      send(seconds < 5 ? "a1 a2 a3 a4 a5 a6" : "a2 a3 a4 a5 a6");
      std::string died;
      for (int life = 0; life < 30 && died.empty(); ++life) {
        work(++id);
        std::string line = seen();
        for (size_t n = 0;; ++n) {
          for (int wait = 0; n == split(line).size() && wait < 200; ++wait)
            append(line, after(wait < 10 ? 5000 : 60'000));
          const std::string job = split(line).at(n);
          if (job.starts_with("a3")) break;
          if (!job.starts_with("a1")) append(line, ack(job));
        }
        for (int n = 0; n < seconds; ++n) after(1000);
        lose(id, outcome);
        died = dead();
      }
      EXPECT_EQ(died, "a3:delivery_limit") << seconds << " s, outcome " << int(outcome);
      drain();
    }
  }
}

TEST_P(Suspected, F29_ABlameSparesTheOtherPrimeSuspectsTheirTrials) {
  make_suspects("a1 a2 a3");
  for (uint64_t id = 1; id <= 2; ++id) {
    work(id);
    EXPECT_EQ(seen(), "a1/0");
    EXPECT_EQ(after(5000), "a2/0 a3/0");
    lose(id);
  }
  work(3);
  EXPECT_EQ(seen(), "a1/0");
  EXPECT_EQ(after(5000), "");
  lose(3);
  work(4);
  EXPECT_EQ(seen(), "a1/1");
  EXPECT_EQ(ack("a1"), "a2/0 a3/0");
}

TEST_P(Suspected, F29_WorkersThatStopAtOnceBlameAMessageFromTheSixthOn) {
  apply();
  send("a1");
  end(Outcome::stopped, gets());
  for (int stop = 2; stop <= 6; ++stop) {
    EXPECT_EQ(gets(), "a1/0");
    end(Outcome::stopped, "a1");
  }
  EXPECT_EQ(gets(), "a1/1");
}

TEST_P(Suspected, F29_ATaskThatIsHeldThroughNineteenDeploymentsKeepsItsCounter) {
  apply();
  send("a1");
  for (uint64_t id = 1; id < 20; ++id) {
    work(id);
    after(5000);
    lose(id, Outcome::stopped);
  }
  EXPECT_EQ(gets(), "a1/0");
}

TEST_P(Suspected, F18_AWorkerThatExitsInAnOutageOpensTheBreaker) {
  flow_.breaker_failures = 5;
  apply();
  uint64_t id = 0;
  for (const Outcome outcome : {Outcome::channel_closed, Outcome::stopped}) {
    for (const uint32_t prefetch : {1u, 3u, 0u}) {
      send(many("a", 100));
      for (int life = 0; life < 25; ++life) {
        work(++id, prefetch);
        seen();
        lose(id, outcome);
        advance(10'000);
      }
      EXPECT_EQ(figure(Figure::breaker_open) + figure(Figure::groups_breaker_open), 1u);
      EXPECT_EQ(dead(), "") << prefetch;
      EXPECT_EQ(split(drain()).size(), 100u);
    }
  }
}

using SuspectedInGroups = FlowWorld;

TEST_F(SuspectedInGroups, F28_ASuspectThatSomethingElseHoldsBackDrainsNobody) {
  flow_.isolate_suspects = true;
  use_groups(GroupOrder::keep);
  apply();
  send("a1 a2 b1");
  gets(1);
  work(1);
  pause_group("a");
  EXPECT_EQ(end(Outcome::channel_closed, "a1"), "b1");
  send("c1");
  EXPECT_EQ(seen(), "c1");
  pause_group("a", false);
  send("d1");
  EXPECT_EQ(ack("b1"), "");
  EXPECT_EQ(ack("c1"), "a1/0");
}

}  // namespace
}  // namespace tarry::test
