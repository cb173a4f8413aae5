// Stops, crashes, the suspects that are set aside, and the blame (flow-spec 26 to 29).
#include <gtest/gtest.h>

#include "support/flow_world.h"

namespace tarry::test {
namespace {

/// Each case runs without groups and with them.
class Losses : public FlowWorld, public ::testing::WithParamInterface<bool> {
 protected:
  static constexpr int64_t kHourMs = 3'600'000;

  Losses() {
    retry_queue(1000, 1, 2);
    flow_.isolate_suspects = true;
    if (GetParam()) use_groups();
  }
  uint64_t suspects() { return figure(Figure::suspects); }
  /// A new worker takes what it can get, and ends after `ms`. Returns what it got at first.
  std::string life(Outcome outcome = Outcome::channel_closed, int64_t ms = 0) {
    work(++id_);
    const std::string got = seen();
    after(ms);
    lose(id_, outcome);
    return got;
  }
  /// Two crashes make suspects of the messages, and set the first one aside for a second.
  void crash_twice(Names names) {
    apply();
    send(names);
    life();
    life();
  }
  void make_suspects(Names names) {
    crash_twice(names);
    advance(1000);
  }
  /// Lets the time pass, and returns true if one wait has ended just then and none before.
  bool waits(int64_t ms) {
    const uint64_t before = delayed();
    advance(ms - 1);
    const bool is_early = delayed() != before;
    advance(1);
    return !is_early && delayed() + 1 == before;
  }
  /// Waits until the list of a worker's deliveries has more than `count`, or nothing is left.
  bool await_more(std::string& line, size_t count) {
    for (int wait = 0; split(line).size() == count && delayed() > 0; ++wait)
      append(line, after(wait < 10 ? 1000 : 60'000));
    return split(line).size() > count;
  }
  /// Workers do one job at a time until none is left. A name with "x" ends its worker after `ms`,
  /// and one with "eta" is only held. Returns the dead letters.
  std::string work_serially(Outcome outcome, int64_t ms, int lives = 80) {
    while (lives-- > 0) {
      work(++id_);
      std::string line = seen();
      for (size_t n = 0;; ++n) {
        if (!await_more(line, n)) return lose(id_, Outcome::stopped) + dead();
        const std::string job = split(line)[n];
        if (job.contains('x')) break;
        EXPECT_TRUE(!job.contains('/') || job.ends_with("/0")) << job;
        if (!job.contains("eta")) append(line, ack(job));
      }
      after(ms);
      lose(id_, outcome);
    }
    return "no end";
  }

  uint64_t id_ = 10;  // of the latest worker
};
INSTANTIATE_TEST_SUITE_P(WithAndWithoutGroups, Losses, ::testing::Bool());

TEST_P(Losses, F26_ASingleCrashCostsNothingAndHoldsNothingBack) {
  settings_.delivery_limit = 0;
  apply();
  send("a1 a2 a3");
  EXPECT_EQ(life(), "a1 a2 a3");
  EXPECT_EQ(suspects(), 0u);
  EXPECT_EQ(figure(Figure::free_returns), 3u);
  send("a4");
  work(1);
  EXPECT_EQ(seen(), "a1/0 a2/0 a3/0 a4");
}

TEST_P(Losses, F26_ATimeoutIsACrashEvenAtTheLimitButARecoverIsNone) {
  settings_.delivery_limit = 1;
  apply();
  send("a1");
  recover(gets());
  end(Outcome::timed_out, gets());
  EXPECT_EQ(suspects(), 0u);
  end(Outcome::timed_out, gets());
  EXPECT_EQ(suspects(), 1u);
  EXPECT_TRUE(waits(1000));
  EXPECT_EQ(gets(), "a1/1");
}

TEST_P(Losses, F26_TheRetryTypeDelaysACrashWithoutCountingIt) {
  settings_.retry.type = RetryType::all;
  settings_.retry.min_ms = 300;
  apply();
  send("a1 a2");
  life();
  work(1);
  send("a3");
  EXPECT_EQ(after(299), "a3");
  EXPECT_EQ(after(1), "a1/0 a2/0");
}

TEST_P(Losses, F26_AStopDelaysAndOpensNothing) {
  settings_.retry.type = RetryType::all;
  flow_.breaker_failures = 1;
  apply();
  send("a1 a2 a3");
  life(Outcome::stopped);
  work(2);
  EXPECT_EQ(seen(), "a1/0 a2/0 a3/0");
  cancel(2);
  nack("a1 a2");
  recover("a3");
  EXPECT_EQ(gets(), "a1/0 a2/0 a3/0");
}

TEST_P(Losses, F26_ARejectionJustBeforeACloseIsAFailure) {
  apply();
  send("a1 a2");
  for (const char* got : {"a1 a2", "a1/1 a2/0", "a1/2 a2/0"}) {
    work(++id_);
    ASSERT_EQ(seen(), got);
    on_shard([&] {
      end_here(Outcome::nack_requeue, "a1");
      queue_->cancel(ConsumerId(id_), here(), ++token_);
      end_here(Outcome::stopped, "a2");
    });
    EXPECT_EQ(ready(), 1u);
    EXPECT_TRUE(delayed() == 0 || waits(1000));
  }
  EXPECT_EQ(dead(), "a1:delivery_limit");
  EXPECT_EQ(gets(), "a2/0");
}

TEST_P(Losses, F26_TheEndOfATokenLeavesTheRowAsItWas) {
  apply();
  send("a1");
  life();
  for (int n = 0; n < 10; ++n) EXPECT_EQ(life(Outcome::cut_off), "a1/0");
  EXPECT_EQ(suspects(), 0u);
  life();
  EXPECT_EQ(suspects(), 1u);
}

TEST_P(Losses, F26_AnySettlementByTheWorkerEndsTheRow) {
  make_suspects("a1 a2 a3 a4 a5");
  ASSERT_EQ(suspects(), 5u);
  nack(gets(1));
  tell(gets(1), word(""));
  drop(gets(1));
  ack(gets(1));
  recover(gets());
  EXPECT_EQ(suspects(), 0u);
  advance(1000);
  EXPECT_EQ(life(), "a1/1 a2/1 a5/1");
  EXPECT_EQ(suspects() + delayed(), 0u);  // That was a first crash again.
}

TEST_P(Losses, F26_APeekOrAFailedSendDoesNot) {
  make_suspects("a1 a2");
  send("a3");
  EXPECT_EQ(inspect(), "a1/0 a2/0 a3");
  end(Outcome::not_delivered, gets());
  EXPECT_EQ(suspects(), 2u);
  EXPECT_EQ(gets(), "a1/0 a2/0 a3");
}

TEST_P(Losses, F26_AStartOrTheEndOfTheSettingEndsAllRows) {
  make_suspects("a1 a2");
  crash_after_a_second();
  EXPECT_EQ(suspects(), 0u);
  EXPECT_EQ(life(), "a1/0 a2/0");
  EXPECT_EQ(suspects(), 0u);
  life();
  EXPECT_EQ(suspects(), 2u);
  flow_.isolate_suspects = false;
  apply();
  EXPECT_EQ(suspects(), 0u);
  EXPECT_TRUE(waits(1000));
  EXPECT_EQ(gets(), "a1/0 a2/0");
}

TEST_P(Losses, F26_AMessageThatIsRemovedLeavesNoRow) {
  settings_.message_ttl_ms = 500;
  crash_twice("a1 a2");
  advance(500);
  EXPECT_EQ(split(dead()).size(), 2u);
  EXPECT_EQ(suspects(), 0u);
  settings_.message_ttl_ms.reset();
  crash_twice("a3 a4");
  EXPECT_EQ(purge(), 2u);
  EXPECT_EQ(suspects(), 0u);
  make_suspects("a5 a6");
  EXPECT_EQ(redrive(), 2u);
  EXPECT_EQ(suspects(), 0u);
  crash_twice("a7");
  EXPECT_EQ(act({WaitingAct::drop}), 1u);
  EXPECT_EQ(suspects(), 0u);
}

TEST_P(Losses, F26_DeploymentsWithinOneBacklogCostNoAttempt) {
  settings_.delivery_limit = 0;
  apply();
  send(many("a", 300));
  for (uint64_t id = 1; id <= 30; ++id) {
    work(id, 250);
    seen();
    while (out_.size() < 5 && delayed() > 0) after(60'000);
    ASSERT_GE(out_.size(), 5u);
    for (int n = 0; n < 5; ++n) ack(std::string(out_.begin()->first));
    lose(id, id % 4 == 0 ? Outcome::channel_closed : Outcome::stopped);
  }
  advance(24 * kHourMs);
  EXPECT_EQ(dead(), "");
  EXPECT_EQ(split(drain()).size(), 150u);
}

TEST_P(Losses, F27_WorkersThatDoOneJobAndStopChangeNeitherCountersNorOrder) {
  settings_.delivery_limit = 0;
  apply();
  send(many("a", 30));
  for (int n = 0; n < 30; ++n) {
    work(++id_);
    const std::vector<std::string> got = split(seen());
    ASSERT_EQ(got.size(), size_t(30 - n));
    EXPECT_EQ(got[0], "a" + std::to_string(n) + (n > 0 ? "/0" : ""));
    ack(got[0]);
    lose(id_, Outcome::stopped);
    EXPECT_EQ(suspects(), 0u);
  }
}

TEST_P(Losses, F27_ASettlementIsProgressUntilASecondBeforeTheLostDelivery) {
  apply();
  for (const int64_t gap_ms : {999, 1000}) {
    send("a1");
    for (int stop = 0; stop < 6; ++stop) {
      const std::string held = gets();
      work(++id_);
      send("a2");
      ack(seen());
      advance(gap_ms);
      ASSERT_EQ(end(Outcome::not_delivered, held), held);
      lose(id_, Outcome::stopped);
    }
    EXPECT_EQ(suspects(), gap_ms == 1000);
    purge();
  }
}

TEST_P(Losses, F27_TheFifthQuickStopOrTheTwentiethSlowOneIsTheFirstCrash) {
  apply();
  for (const auto& [ms, first_crash] : {std::pair(0, 5), {4999, 5}, {5000, 20}}) {
    SCOPED_TRACE(ms);
    send("a1");
    for (int stop = 1; stop <= first_crash; ++stop) life(Outcome::stopped, ms);
    EXPECT_EQ(suspects(), 0u);
    EXPECT_EQ(life(Outcome::stopped, ms), "a1/0");
    EXPECT_EQ(suspects(), 1u);
    advance(1000);
    EXPECT_EQ(life(Outcome::stopped, ms), "a1/0");
    advance(1000);
    EXPECT_EQ(drain(), "a1/1");
  }
}

TEST_P(Losses, F27_WorkersThatHandAJobOnAsTheyStopTogetherAreOneStop) {
  apply();
  send("a1");
  for (int deployment = 1; deployment <= 21; ++deployment) {
    EXPECT_EQ(suspects(), 0u) << deployment;
    for (const int64_t ms : {5000, 300, 300, 300}) life(Outcome::stopped, ms);
  }
  EXPECT_EQ(suspects(), 1u);
}

TEST_P(Losses, F27_AnyNumberOfLooksCostsNothing) {
  settings_.delivery_limit = 0;
  flow_.breaker_failures = 1;
  apply();
  send("a1 a2 a3");
  end(Outcome::stopped, gets(3, ++id_, "desk"));
  for (int look = 0; look < 40; ++look) {
    ASSERT_EQ(gets(3, ++id_, "desk"), "a1/0 a2/0 a3/0") << look;
    end(Outcome::stopped, "a1 a2 a3");
  }
  EXPECT_EQ(suspects(), 0u);
}

TEST_P(Losses, F27_AJobOnWhichAPollerExitsReachesTheLimit) {
  apply();
  send("a1 a2");
  ack(gets(1, id_, "host"));
  for (int stop = 0; stop < 10; ++stop) {
    EXPECT_EQ(dead(), "") << stop;
    end(Outcome::stopped, gets(1, id_++, "host"));
    advance(delayed() > 0 ? kHourMs : 0);
  }
  EXPECT_EQ(dead(), "a2:delivery_limit");
}

TEST_P(Losses, F27_LooksAtSeveralJobsStayFreeAfterAPollerHasLeftWithOne) {
  apply();
  send("a1 a2 a3");
  ack(gets(1, id_, "host"));
  end(Outcome::stopped, gets(1, id_++, "host"));
  for (int look = 0; look < 20; ++look) {
    ASSERT_EQ(gets(2, id_++, "host"), look == 0 ? "a2/0 a3" : "a2/0 a3/0") << look;
    end(Outcome::stopped, "a2 a3");
  }
}

TEST_P(Losses, F28_TheSecondCrashSetsOnlyTheOldestDeliveryAside) {
  settings_.retry.min_ms = kHourMs;  // It is no failure, so the retry delay does not apply.
  crash_twice("a1 a2 a3");
  EXPECT_EQ(suspects(), 3u);
  send("a4");
  work(1);
  EXPECT_EQ(seen(), "a2/0 a3/0 a4");
  EXPECT_TRUE(rests());
  EXPECT_EQ(after(949), "");
  EXPECT_EQ(after(1), "a1/0");
}

TEST_P(Losses, F28_LaterCrashesSetTheOlderHalfAsideAndItsOldestComesBackLast) {
  make_suspects("a1 a2 a3 a4 a5");
  EXPECT_EQ(life(), "a1/0 a2/0 a3/0 a4/0 a5/0");
  work(1);
  EXPECT_EQ(after(1999), "a4/0 a5/0");
  EXPECT_EQ(after(1), "a2/0 a3/0");
  EXPECT_EQ(after(1999), "");
  EXPECT_EQ(after(1), "a1/0");
}

TEST_P(Losses, F28_AnOlderDeliveryWithFewerCrashesGoesBackAtOnce) {
  apply();
  send("a1 a2");
  gets();
  work(1);
  EXPECT_EQ(recover("a1"), "a1/1");
  EXPECT_EQ(end(Outcome::channel_closed, "a2"), "a2/0");
  lose(1);
  EXPECT_EQ(gets(), "a1/1");
  EXPECT_TRUE(waits(1000));
}

TEST_P(Losses, F28_ChannelsThatEndWithinASecondAreOneCrash) {
  apply();
  for (const int64_t gap_ms : {999, 1000}) {
    send("a1 a2");
    life();
    const uint64_t first = ++id_, second = ++id_;
    work(first, 1);
    ConsumeRequest request = worker(second, 1);
    request.from = from(first);
    request.channel = 2;
    consume(request);
    ASSERT_EQ(seen(), "a1/0 a2/0");
    lose(first);
    advance(gap_ms);
    lose(second);
    EXPECT_EQ(drain(), gap_ms == 999 ? "a2/0" : "a1/0");
    purge();
  }
}

TEST_P(Losses, F28_TheFirstWaitOutlastsTheRestartOfTheWorker) {
  apply();
  for (const auto& [gap_ms, wait_ms] :
       {std::pair(600, 1000), {700, 2000}, {10'000, 16'000}, {3'600'000, 128'000}}) {
    send("a1");
    life();
    advance(gap_ms);
    life();
    EXPECT_TRUE(waits(wait_ms)) << gap_ms;
    purge();
  }
}

TEST_P(Losses, F28_ALaterWaitOutlastsTheWorkThatWasLost) {
  for (const auto& [work_ms, wait_ms] : {std::pair(20'000, 32'000), {36'000'000, 4'096'000}}) {
    make_suspects("a1 a2");
    life(Outcome::channel_closed, work_ms);
    EXPECT_TRUE(waits(wait_ms)) << work_ms;
    purge();
  }
}

TEST_P(Losses, F28_TheWaitOfTheOnlySuspectGrowsFourfoldUpToItsMaximum) {
  apply();
  send("a0");
  life();
  int companion = 0;
  for (const int64_t seconds : {1, 4, 16, 64, 256, 1024, 4096, 16'384, 65'536, 65'536}) {
    const std::string name = "a" + std::to_string(++companion);
    send(name);
    ASSERT_EQ(life(), "a0/0 " + name);
    EXPECT_EQ(gets(), name + "/0");  // It stays unsettled, so nobody can be blamed.
    EXPECT_TRUE(waits(1000 * seconds)) << seconds;
  }
}

TEST_P(Losses, F28_OnAFullDiskNoMessageIsLostOrSpendsAnAttempt) {
  settings_.delivery_limit = 0;
  apply();
  send("a1 a2");
  life();
  fill_disk();
  for (int n = 0; n < 5; ++n) life(Outcome::channel_closed, 1001);
  fill_disk(false);
  advance(kHourMs);
  std::vector<std::string> left = split(drain());
  std::ranges::sort(left);
  EXPECT_EQ(left, split("a1/0 a2/0"));
  EXPECT_EQ(dead(), "");
}

TEST_P(Losses, F28_WithoutRetriesAWaitOutlastsAStartAndThenEnds) {
  settings_.retry_enabled = false;
  settings_.retry = {};
  for (const bool has_limit : {true, false}) {
    for (const bool is_killed : {false, true}) {
      SCOPED_TRACE(::testing::Message() << "limit " << has_limit << ", killed " << is_killed);
      settings_.delivery_limit = has_limit ? std::optional<uint64_t>(0) : std::nullopt;
      apply();
      send("a1 a2");
      life();
      advance(10'000);
      life();
      is_killed ? crash_after_a_second() : restart();
      EXPECT_EQ(suspects(), 0u);
      EXPECT_EQ(drain(), "a2/0");
      EXPECT_TRUE(waits(is_killed ? 15'000 : 16'000));
      EXPECT_EQ(drain(), "a1/0");
      EXPECT_EQ(dead(), "");
    }
  }
}

TEST_P(Losses, F29_AMessageIsBlamedWhenTheOthersOfItsPreviousCrashAreSettled) {
  settings_.retry.min_ms = 5000;
  crash_twice("a1 a2 a3");
  ack(gets(1));
  nack(gets(1));  // The worker has survived it.
  advance(1000);
  EXPECT_EQ(life(), "a1/0");
  advance(4999);
  EXPECT_EQ(drain(), "a3/1");
  EXPECT_TRUE(waits(1));
  EXPECT_EQ(life(), "a1/1");
  EXPECT_TRUE(waits(5000));
  EXPECT_EQ(life(), "a1/2");
  EXPECT_EQ(dead(), "a1:delivery_limit");
  EXPECT_EQ(suspects(), 0u);
}

TEST_P(Losses, F29_OneThatIsStillOutOrWasRemovedPutsTheBlameOff) {
  for (const bool is_removed : {false, true}) {
    crash_twice("a1 a2");
    const std::string other = is_removed ? "" : gets();
    EXPECT_EQ(redrive(), is_removed);
    advance(1000);
    EXPECT_EQ(life(), "a1/0");
    EXPECT_TRUE(waits(4000));
    EXPECT_EQ(life(), "a1/0");  // It was alone in its previous crash.
    EXPECT_TRUE(waits(4000));   // That is longer than the retry delay.
    EXPECT_EQ(drain(), "a1/1");
    ack(other);
  }
}

TEST_P(Losses, F29_ItNeedsNoRetries) {
  settings_.retry_enabled = false;
  settings_.retry = {};
  apply();
  send("a1 a2x a3");
  EXPECT_EQ(work_serially(Outcome::channel_closed, 0), "a2x:delivery_limit");
}

TEST_P(Losses, F29_OnlyTheMessageThatEndsItsWorkerDiesHoweverLongThatTakes) {
  apply();
  for (const Outcome outcome : {Outcome::channel_closed, Outcome::stopped}) {
    for (const int64_t ms : {0, 3000, 7000, 12'000, 30'000}) {
      send("a1 a2 a3x a4 a5 a6");
      EXPECT_EQ(work_serially(outcome, ms), "a3x:delivery_limit") << ms << " " << int(outcome);
    }
  }
}

TEST_P(Losses, F29_TwoKillersBothReachTheLimit) {
  apply();
  send("a1 a2x a3 a4x a5");
  std::vector<std::string> letters = split(work_serially(Outcome::channel_closed, 100));
  std::ranges::sort(letters);
  EXPECT_EQ(letters, split("a2x:delivery_limit a4x:delivery_limit"));
}

TEST_P(Losses, F29_ATaskThatIsHeldUntilItIsDueShieldsNoKiller) {
  settings_.allows_looks = true;
  apply();
  const std::string task = R"({"queue_name":"a.DQ","options":{"eta":4102444800000}})";
  send(task);
  for (const Outcome outcome : {Outcome::channel_closed, Outcome::stopped}) {
    send("a2 a3x a4 a5");
    EXPECT_EQ(work_serially(outcome, 3000), "a3x:delivery_limit") << int(outcome);
  }
  EXPECT_EQ(gets(), task + "/0");
}

TEST_P(Losses, F29_AnyOtherJobThatIsHeldKeepsItsCounterAndTheKillerDiesAfterIt) {
  apply();
  send("a1eta a2 a3x a4");
  EXPECT_EQ(work_serially(Outcome::channel_closed, 3000, 8), "no end");
  EXPECT_EQ(dead(), "");
  EXPECT_EQ(drain(), "a1eta/0");
  EXPECT_EQ(work_serially(Outcome::channel_closed, 3000), "a3x:delivery_limit");
}

TEST_P(Losses, F29_OnlyTheKillerOfABatchDiesWhereverItIs) {
  apply();
  for (const std::string& killer : split(many("a", 9))) {
    send(many("a", 9));
    size_t done = 0;
    for (int batch = 0; batch < 40 && ready() + delayed() > 0; ++batch) {
      while (ready() == 0) advance(1000);
      const std::string got = gets(9, ++id_, "host");
      for (const std::string& job : split(got))
        EXPECT_TRUE(job.starts_with(killer) || !job.contains('/') || job.ends_with("/0")) << job;
      if (!got.contains(killer)) done += split(got).size();
      end(got.contains(killer) ? Outcome::channel_closed : Outcome::ack, got);
    }
    EXPECT_EQ(dead(), killer + ":delivery_limit");
    EXPECT_EQ(done, 8u);
  }
}

TEST_P(Losses, F18_AWorkerThatExitsInAnOutageOpensTheBreaker) {
  flow_.breaker_failures = 5;
  for (const Outcome outcome : {Outcome::channel_closed, Outcome::stopped}) {
    for (const uint32_t prefetch : {1u, 3u, 0u}) {
      SCOPED_TRACE(::testing::Message() << "prefetch " << prefetch << ", " << int(outcome));
      queue_.reset();
      apply();
      send(many("a", 20));
      // It takes five quick stops to make a crash.
      for (int lives = outcome == Outcome::stopped ? 125 : 25; lives > 0; --lives) {
        work(++id_, prefetch);
        seen();
        lose(id_, outcome);
        advance(10'000);
      }
      EXPECT_EQ(figure(Figure::breaker_open) + figure(Figure::groups_breaker_open), 1u);
      advance(kHourMs);
      EXPECT_EQ(dead(), "");
      EXPECT_EQ(split(drain()).size(), 20u);
    }
  }
}

TEST_P(Losses, F18_WithoutASuspectStopsAddNothingToAStreak) {
  flow_.breaker_failures = 2;
  apply();
  send(many("a", 9));
  nack(gets(1));
  for (int look = 0; look < 8; ++look) {
    work(++id_, 1);
    EXPECT_NE(seen(), "");
    lose(id_, Outcome::stopped);
  }
  EXPECT_EQ(split(gets()).size(), 8u);
}

using LossesInOrder = FlowWorld;

TEST_F(LossesInOrder, F28_ASuspectThatIsSetAsideHoldsOnlyItsOwnGroup) {
  flow_.isolate_suspects = true;
  use_groups(GroupOrder::keep);
  apply();
  send("a1 a2");
  end(Outcome::channel_closed, gets());
  end(Outcome::channel_closed, gets());
  send("b1");
  work(1);
  EXPECT_EQ(after(999), "b1");
  EXPECT_EQ(after(1), "a1/0");
  EXPECT_EQ(ack("a1"), "a2");
}

}  // namespace
}  // namespace tarry::test
