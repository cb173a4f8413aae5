// The breakers of workers and of their hosts (flow-spec 48 to 51).
#include <gtest/gtest.h>

#include "support/flow_world.h"

namespace tarry::test {
namespace {

class FailingWorkers : public FlowWorld {
 protected:
  static constexpr int64_t kDelayMs = 3'600'000;
  int64_t usual_work_ms_ = 0;

  FailingWorkers() {
    retry_queue(kDelayMs, 1, 2);
    flow_.breaker_failures = 3;
    flow_.isolate_suspects = true;
  }
  bool someone_rests() { return figure(Figure::workers_resting) == 1; }
  bool queue_open() { return figure(Figure::breaker_open) == 1; }
  std::string named() {
    const std::string names = look().failing_workers;
    EXPECT_EQ(figure(Figure::workers_failing), names.empty() ? 0u : 1u);
    return names;
  }
  /// The worker with the id 2 is called "w2". Returns what consumers have got as a result.
  std::string join(uint64_t id, const std::string& host, uint32_t prefetch = 1,
                   int32_t priority = 0) {
    ConsumeRequest request = worker(id, prefetch);
    request.name = "w" + std::to_string(id);
    request.host = host;
    request.priority = priority;
    consume(request);
    return seen();
  }
  /// Worker 1 on the host "good" is then busy with "0", and "1" to "29" are ready.
  void begin() {
    apply();
    if (usual_work_ms_ > 0) {
      send("long");
      join(9, "earlier");
      advance(usual_work_ms_);
      ack("long");
      cancel(9);
    }
    send(many("", 30));
    EXPECT_EQ(join(1, "good"), "0");
  }
  /// Fails this job and those that follow it until the worker gets none. Returns their number.
  int fail_all(std::string job) {
    int count = 0;
    for (; !job.empty(); ++count) job = nack(job);
    return count;
  }
  /// Worker 2 fails "1", "2" and "3".
  void rest_second(const std::string& host = "bad") {
    begin();
    EXPECT_EQ(fail_all(join(2, host)), 3);
    EXPECT_TRUE(someone_rests());
  }
  void fail_and_leave(uint64_t id, Names job) {
    on_shard([&] {
      end_here(Outcome::nack_requeue, job);
      queue_->cancel(ConsumerId(id), here(), ++token_);
    });
  }
  /// Workers 2 to 4 on the host "bad" fail one job each.
  void rest_host() {
    begin();
    for (uint64_t id = 2; id <= 4; ++id) {
      EXPECT_FALSE(someone_rests());
      fail_and_leave(id, join(id, "bad"));
    }
    EXPECT_TRUE(someone_rests());
  }
  /// Worker 1 finishes its own job, and then the one that the resting worker has failed.
  void finish_elsewhere() {
    const std::string job = ack("0");
    EXPECT_TRUE(job.ends_with("/0")) << job;
    ack(job);
  }
  /// Returns the next probe, which must be due in exactly `ms`.
  std::string probe(int64_t ms) {
    EXPECT_EQ(after(ms - 1), "") << "before " << ms << " ms";
    return after(1);
  }
};

TEST_F(FailingWorkers, F48_AWorkerRestsAtItsThresholdAndTheQueueGoesOn) {
  rest_second();
  EXPECT_FALSE(queue_open());
  EXPECT_EQ(delayed(), 2u);
  EXPECT_TRUE(rests());
  EXPECT_EQ(ack("0"), "3/0");
  EXPECT_EQ(holder("3"), 1u);
  EXPECT_EQ(ack("3"), "4");
}

TEST_F(FailingWorkers, F48_TheSuccessesOfOthersDoNotEndItsStreak) {
  begin();
  std::string good = "0", bad = join(2, "bad");
  for (int n = 0; n < 3; ++n) {
    EXPECT_FALSE(someone_rests());
    good = ack(good);
    bad = nack(bad);
  }
  EXPECT_EQ(bad, "");
  EXPECT_TRUE(someone_rests());
}

TEST_F(FailingWorkers, F48_AQueueWithoutABreakerRestsNobody) {
  flow_.breaker_failures = 0;
  begin();
  EXPECT_EQ(fail_all(join(2, "bad")), 29);
  EXPECT_FALSE(someone_rests());
}

TEST_F(FailingWorkers, F48_AStreakThatEndsInASuccessRaisesTheThresholdOfEveryWorker) {
  begin();
  const std::string held = ack(nack(nack(join(2, "flaky"))));
  EXPECT_EQ(fail_all(join(3, "bad")), 3 + 2 * 2 - 1);
  EXPECT_TRUE(someone_rests());
  EXPECT_NE(ack(held), "");
}

TEST_F(FailingWorkers, F48_OneBadJobRestsNobody) {
  settings_.delivery_limit = 20;
  apply();
  send("0 1");
  join(1, "good");
  std::string job = join(2, "other");
  for (int n = 0; n < 10; ++n) job = tell(job, word("", 0));
  EXPECT_EQ(job, "1/10");
  EXPECT_FALSE(someone_rests());
}

TEST_F(FailingWorkers, F48_NeitherDoJobsThatHaveSpentAnAttempt) {
  apply();
  send("1 2 3 4 5 6 7 8 0");
  for (int n = 0; n < 4; ++n) {
    nack(gets(1));
    ack(gets(1));
  }
  join(1, "good");
  advance(kDelayMs);
  EXPECT_EQ(fail_all(join(2, "other")), 4);
  EXPECT_FALSE(someone_rests());
  EXPECT_EQ(figure(Figure::free_returns), 0u);
}

TEST_F(FailingWorkers, F48_NorAGroupThatFailsWithOthersToo) {
  use_groups();
  apply();
  send("a1 a2 a3 a4 a5");
  EXPECT_EQ(join(1, "good"), "a1");
  EXPECT_EQ(join(2, "other", 4), "a2 a3 a4 a5");
  nack("a1");
  nack("a2 a3 a4 a5");
  EXPECT_EQ(state("a"), GroupState::breaker);
  EXPECT_FALSE(someone_rests());
}

TEST_F(FailingWorkers, F48_AGroupThatFailsOnlyWithOneWorkerDoesNotExcuseIt) {
  use_groups();
  apply();
  send(many("a", 9));
  join(1, "good");
  EXPECT_EQ(fail_all(join(2, "bad")), 3);
  EXPECT_TRUE(someone_rests());
  EXPECT_EQ(figure(Figure::groups_breaker_open), 0u);
}

TEST_F(FailingWorkers, F48_OneConnectionDoesNotRestItsNeighboursOnTheHost) {
  rest_second("good");
  nack(probe(100));
  nack(probe(200));
  EXPECT_NE(join(3, "good"), "");
}

TEST_F(FailingWorkers, F48_AHostRestsAcrossItsConnections) {
  rest_host();
  EXPECT_FALSE(queue_open());
  EXPECT_EQ(join(5, "bad") + join(6, "bad"), "");
  EXPECT_EQ(join(7, "new"), "4");
  EXPECT_EQ(probe(100), "5");  // Its workers share one probe.
  EXPECT_EQ(ack("5"), "3/0 6");
  EXPECT_FALSE(someone_rests());
}

TEST_F(FailingWorkers, F48_AHostWhoseWorkersCrashRestsAndCostsNoAttempt) {
  settings_.delivery_limit = 0;
  usual_work_ms_ = 600'000;
  begin();
  for (uint64_t id = 2; id < 40; ++id) {
    join(id, "bad");
    after(10'000);
    lose(id);
  }
  EXPECT_TRUE(someone_rests());
  advance(kDelayMs);
  EXPECT_EQ(dead(), "");
  EXPECT_EQ(split(drain()).size(), 29u);
}

TEST_F(FailingWorkers, F49_ThePausesOfItsProbesDoubleAndTheirFailuresAreFree) {
  flow_.breaker_probe_max_ms = 1000;
  rest_second();
  for (const int64_t pause_ms : {100, 200, 400, 800, 1000, 1000}) {
    const std::string job = probe(pause_ms);
    EXPECT_EQ(holder(job.substr(0, job.find('/'))), 2u);
    EXPECT_EQ(nack(job), "");
    EXPECT_EQ(delayed(), 2u);
  }
  EXPECT_EQ(figure(Figure::free_returns), 7u);
  EXPECT_FALSE(queue_open());
}

TEST_F(FailingWorkers, F49_AProbeIsOneMessageAndItsSuccessEndsTheRest) {
  apply();
  send("0 1 2 3");
  join(1, "good");
  EXPECT_EQ(nack(join(2, "bad", 0)), "");
  send("4 5");
  EXPECT_EQ(probe(100), "4");
  EXPECT_EQ(ack("4"), "3/0 5");
  EXPECT_FALSE(someone_rests());
}

TEST_F(FailingWorkers, F49_ADelayThatItAsksForHolds) {
  rest_second();
  ack("0");
  tell(probe(100), word("busy", 50));
  EXPECT_EQ(delayed(), 3u);
  advance(50);
  EXPECT_EQ(ack("3"), "4/0");
}

TEST_F(FailingWorkers, F49_ItsCrashesMakeNoSuspect) {
  rest_second();
  ack("0");
  for (const int64_t pause_ms : {100, 200, 400, 800}) {
    const std::string job = probe(pause_ms);
    EXPECT_EQ(job, pause_ms == 100 ? "4" : "4/0");
    end(Outcome::timed_out, job);
  }
  EXPECT_EQ(figure(Figure::suspects), 0u);
}

TEST_F(FailingWorkers, F49_APollerRestsTooButTheHttpApiIsNoWorker) {
  begin();
  for (int n = 0; n < 3; ++n) nack(gets(1, 2, "bad"));
  EXPECT_TRUE(someone_rests());
  ack("0");
  advance(99);
  EXPECT_EQ(gets(5, 2, "bad"), "");
  EXPECT_EQ(gets(2), "4 5");
  advance(1);
  EXPECT_EQ(gets(5, 2, "bad"), "6");
  ack("6");
  EXPECT_EQ(gets(2, 2, "bad"), "7 8");
}

TEST_F(FailingWorkers, F49_TheFailuresOfTheLastWorkerAreAnOutage) {
  apply();
  send(many("", 9));
  EXPECT_EQ(fail_all(join(1, "only")), 3);
  for (const int64_t pause_ms : {100, 200, 400}) nack(probe(pause_ms));
  EXPECT_TRUE(queue_open());
  EXPECT_FALSE(someone_rests());
  EXPECT_EQ(named(), "");
}

TEST_F(FailingWorkers, F49_AllRestsEndWhenTheOthersFailToo) {
  rest_second();
  fail_all("0");
  EXPECT_TRUE(queue_open());
  EXPECT_FALSE(someone_rests());
  for (int n = 0; n < 6; ++n) nack(after(10'000));
  EXPECT_FALSE(someone_rests());
  EXPECT_EQ(split(ack(after(10'000))).size(), 2u);  // Both workers go on.
}

TEST_F(FailingWorkers, F49_TheQueuesBreakerClosesWhenTheOnlyOneThatFailedRests) {
  apply();
  send(many("", 9));
  fail_all(join(2, "bad", 1, 10));  // With its priority, it would take every probe.
  EXPECT_EQ(join(1, "good", 0), "");
  EXPECT_EQ(split(nack(probe(100))).size(), 6u);
  EXPECT_FALSE(queue_open());
  EXPECT_TRUE(someone_rests());
}

TEST_F(FailingWorkers, F49_TheRestEndsWhenTheOtherWorkerDoesNotComeBackInTenSeconds) {
  rest_second();
  EXPECT_NE(probe(100), "");
  lose(1, Outcome::stopped);
  for (int second = 0; second < 10; ++second) after(1000);
  EXPECT_TRUE(someone_rests());
  advance(1000);
  EXPECT_FALSE(someone_rests());
}

TEST_F(FailingWorkers, F49_OneThatHasLeftWithASuccessIsPresentForTenSeconds) {
  rest_second();
  ack("0");
  lose(1, Outcome::stopped);
  for (int second = 0; second < 10; ++second) after(1000);
  EXPECT_TRUE(someone_rests());
  after(1000);
  EXPECT_FALSE(someone_rests());
}

TEST_F(FailingWorkers, F49_SoIsAPollerThatHasFoundNothing) {
  apply();
  EXPECT_EQ(gets(1, 1, "good"), "");
  send(many("", 9));
  EXPECT_EQ(fail_all(join(2, "bad")), 3);
  for (int second = 0; second < 10; ++second) after(1000);
  EXPECT_TRUE(someone_rests());
  after(1000);
  EXPECT_FALSE(someone_rests());
}

TEST_F(FailingWorkers, F49_AConsumerThatIsPausedIsNotPresent) {
  begin();
  on_shard([&] { queue_->set_paused(ConsumerId(1), true); });
  EXPECT_EQ(fail_all(join(2, "bad")), 3);
  EXPECT_TRUE(queue_open());
  EXPECT_FALSE(someone_rests());
}

TEST_F(FailingWorkers, F49_NeitherIsOneThatWaitsBehindTheSingleActiveConsumer) {
  identity_.single_active_consumer = true;
  begin();
  EXPECT_EQ(join(2, "spare"), "");
  EXPECT_EQ(fail_all("0"), 3);
  EXPECT_TRUE(queue_open());
  EXPECT_FALSE(someone_rests());
}

TEST_F(FailingWorkers, F49_NobodyRestsBesideAConsumerThatIsFullAndSilentForTwoMinutes) {
  rest_second();
  for (int second = 0; second < 119; ++second) after(1000);
  EXPECT_TRUE(someone_rests());
  for (int second = 0; second < 3; ++second) after(1000);
  EXPECT_FALSE(someone_rests());
}

TEST_F(FailingWorkers, F49_AnOperatorEndsTheRestButNotTheStreak) {
  rest_second();
  ack("0");
  on_shard([&] { queue_->close_breakers(); });
  EXPECT_FALSE(someone_rests());
  EXPECT_EQ(fail_all(seen()), 1);
  EXPECT_TRUE(someone_rests());
}

TEST_F(FailingWorkers, F49_TheRestEndsWithTheSetting) {
  for (const bool keeps_flow : {true, false}) {
    queue_.reset();
    flow_.breaker_failures = 3;
    rest_second();
    flow_ = {.isolate_suspects = keeps_flow};
    apply();
    EXPECT_FALSE(someone_rests());
    EXPECT_EQ(seen(), "3/0") << keeps_flow;
  }
}

/// What a worker has last done. The one that is `gone` has succeeded and left.
enum class Record : uint8_t { failure, none, gone, success };

class LastAttempt : public FailingWorkers,
                    public ::testing::WithParamInterface<std::tuple<Record, Record>> {
 protected:
  /// The worker then holds `job`, unless it is gone.
  void bring(uint64_t id, Record record, Names job) {
    join(id, "host" + std::to_string(id));
    if (record != Record::none) {
      send("9");
      record == Record::failure ? nack(seen()) : ack(seen());
    }
    if (record == Record::gone) return cancel(id);
    send(job);
    EXPECT_EQ(seen(), job);
  }
};
INSTANTIATE_TEST_SUITE_P(
    OfRecords, LastAttempt,
    ::testing::Combine(::testing::Values(Record::failure, Record::none, Record::success),
                       ::testing::Values(Record::failure, Record::none, Record::gone,
                                         Record::success)));

TEST_P(LastAttempt, F50_ItIsFreeIfAnotherWorkerHasABetterRecord) {
  const auto [own, other] = GetParam();
  flow_.breaker_failures = 10;
  apply();
  bring(1, other, "1");
  bring(2, own, "2");
  settings_.delivery_limit = 0;
  apply();
  const bool is_free = (other == Record::gone ? Record::none : other) > own;
  EXPECT_EQ(nack("2"), is_free ? "2/0" : "");
  EXPECT_EQ(dead(), is_free ? "" : "2:delivery_limit");
}

TEST_F(FailingWorkers, F50_ANewWorkerAnswersForItsHostAgainstOtherHostsOnly) {
  flow_.breaker_failures = 10;
  for (const std::string host : {"bad", "good"}) {
    queue_.reset();
    settings_.delivery_limit = 2;
    begin();
    for (uint64_t id = 2; id <= 3; ++id) fail_and_leave(id, join(id, host));
    settings_.delivery_limit = 0;
    apply();
    fail_and_leave(4, join(4, host));
    EXPECT_EQ(dead(), host == "bad" ? "" : "3:delivery_limit");
  }
}

TEST_F(FailingWorkers, F50_ABrokenWorkerKillsNoJobAndABadJobStillDies) {
  settings_.delivery_limit = 0;
  begin();
  EXPECT_EQ(ack("0"), "1");
  EXPECT_EQ(fail_all(join(2, "bad")), 3);
  EXPECT_EQ(dead(), "");
  EXPECT_EQ(ack("1"), "2/0");
  nack("2");
  EXPECT_EQ(dead(), "2:delivery_limit");
}

TEST_F(FailingWorkers, F51_AWorkerIsNamedAfterTwoProbesUntilItSucceeds) {
  rest_second();
  finish_elsewhere();
  nack(probe(100));
  const std::string second = probe(200);
  EXPECT_EQ(named(), "");
  nack(second);
  const std::string third = probe(400);
  EXPECT_EQ(named(), "'w2' on bad");
  ack(third);
  EXPECT_EQ(named(), "");
}

TEST_F(FailingWorkers, F51_NobodyIsNamedUntilAnotherWorkerSucceeds) {
  rest_second();
  for (const int64_t pause_ms : {100, 200, 400, 800}) nack(probe(pause_ms));
  EXPECT_EQ(named(), "");
  finish_elsewhere();
  after(1000);
  EXPECT_EQ(named(), "'w2' on bad");
}

TEST_F(FailingWorkers, F51_NobodyIsNamedForOneJob) {
  identity_.max_priority = 1;
  settings_.delivery_limit = 0;
  apply();
  send("0 1 2");
  join(1, "good");
  ack("0");
  fail_all(join(2, "other"));
  ASSERT_TRUE(someone_rests());
  send("3", {.priority = 1});
  ASSERT_EQ(ack("1"), "3");
  for (const int64_t pause_ms : {100, 200, 400, 800}) EXPECT_EQ(nack(probe(pause_ms)), "");
  EXPECT_EQ(after(1600), "2/0");
  EXPECT_EQ(named(), "");
}

TEST_F(FailingWorkers, F51_AHostIsNamedByItsLatestWorkerAndForgottenAfterSixMinutes) {
  usual_work_ms_ = 600'000;
  rest_host();
  finish_elsewhere();
  join(5, "bad");
  fail_and_leave(5, probe(100));
  join(6, "bad");
  fail_and_leave(6, probe(200));
  advance(360'000);
  EXPECT_EQ(named(), "'w6' on bad");
  advance(1000);
  EXPECT_EQ(named(), "");
  EXPECT_FALSE(someone_rests());
}

}  // namespace
}  // namespace tarry::test
