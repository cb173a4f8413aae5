// The rules of a queue's watch that the simulated days (tests/sim/days) do not reach.
#include <gtest/gtest.h>

#include "tarrymq/monitor/watch_book.h"

namespace tarry::monitor {
namespace {

/// The watch looks once a minute.
class Watching : public ::testing::Test {
 protected:
  static constexpr uint64_t kMinute = 60'000, kMinutesOfDay = 1440;

  void add(Figure figure, uint64_t more) { numbers.set(figure, numbers[figure] + more); }
  Harm look() {
    terms.now_ms += kMinute;
    return watch.observe(numbers, terms);
  }
  void work(uint64_t minutes) {
    numbers.set(Figure::consumers, 1);
    numbers.set(Figure::ready, 0);
    for (uint64_t i = 0; i < minutes; ++i) {
      add(Figure::acked, 100);
      look();
    }
  }
  /// Returns the minute in which work first needs action, or 0.
  uint64_t stay_away(uint64_t minutes) {
    numbers.set(Figure::consumers, 0);
    numbers.set(Figure::ready, 1);
    numbers.set(Figure::ready_since_ms, terms.now_ms);
    uint64_t first = 0;
    for (uint64_t i = 1; i <= minutes; ++i) {
      if (look().delays_work() && first == 0) first = i;
    }
    return first;
  }

  QueueWatch watch;
  QueueNumbers numbers;
  WatchTerms terms{1'700'000'000'000, 5 * kMinute};
};

TEST_F(Watching, OnTheFirstDayALongWaitAsksOnce) {
  work(10);
  EXPECT_EQ(stay_away(60), 10U);
  work(1);
  EXPECT_EQ(stay_away(60), 0U);
  work(1);
  EXPECT_EQ(stay_away(90), 73U);
}

TEST_F(Watching, LaterItBecomesUsualAtTheThirdTimeAndIsForgottenAfterEightDays) {
  work(kMinutesOfDay + 1);
  for (int i = 0; i < 3; ++i) {
    EXPECT_EQ(stay_away(30), 5U);
    work(100);
  }
  EXPECT_EQ(stay_away(30), 0U);
  work(6 * kMinutesOfDay);
  EXPECT_GT(watch.wait.usual_ms(), 29 * kMinute);
  work(2 * kMinutesOfDay);
  EXPECT_EQ(stay_away(30), 5U);
}

TEST_F(Watching, AMonthWithoutWorkForgetsNothing) {
  work(10);
  stay_away(60);
  work(1);
  terms.now_ms += 30 * kMinutesOfDay * kMinute;
  work(1);
  EXPECT_EQ(stay_away(60), 0U);
}

TEST_F(Watching, AWaitThatNeverEndsNeverBecomesUsual) {
  work(10);
  stay_away(10 * kMinutesOfDay);
  EXPECT_TRUE(look().delays_work());
}

TEST_F(Watching, AStatedWaitReplacesTheUsualOne) {
  work(kMinutesOfDay + 1);
  for (const uint64_t minutes : {2, 120}) {
    terms.max_wait_ms = minutes * kMinute;
    EXPECT_EQ(stay_away(200), minutes);
    work(1);
  }
}

TEST_F(Watching, APauseNeedsActionAfterAnHourAndDoesNotBecomeUsual) {
  work(10);
  numbers.set(Figure::paused, 1);
  EXPECT_EQ(stay_away(100), 60U);
  numbers.set(Figure::paused, 0);
  work(1);
  EXPECT_EQ(stay_away(30), 10U);
}

TEST_F(Watching, OutagesNeverBecomeUsual) {
  for (int i = 0; i < 10; ++i) {
    work(300);
    numbers.set(Figure::delayed, 12);
    for (const Figure figure : {Figure::failed, Figure::first_failed}) add(figure, 12);
    EXPECT_TRUE(look().is_failing) << i;
    numbers.set(Figure::delayed, 0);
  }
}

TEST_F(Watching, APartialOutageShowsInAQueueThatIsEmptyAtEachLook) {
  work(10);
  bool was_raised = false;
  for (int i = 0; i < 10; ++i) {
    add(Figure::acked, 6);
    for (const Figure figure : {Figure::failed, Figure::first_failed}) add(figure, 4);
    was_raised |= look().is_failing;
  }
  EXPECT_TRUE(was_raised);
  add(Figure::acked, 1);
  EXPECT_FALSE(look().is_failing);
}

TEST_F(Watching, TheFailuresOfANamedWorkerAreNoOutage) {
  work(10);
  numbers.set(Figure::delayed, 12);
  for (const uint64_t named : {0, 1}) {
    numbers.set(Figure::workers_failing, named);
    for (const Figure figure : {Figure::failed, Figure::first_failed}) add(figure, 12);
    EXPECT_EQ(look().is_failing, named == 0);
  }
}

TEST_F(Watching, AQueueThatAlwaysGivesUpAThirdIsQuietAfterItsFirstDayButNotIfItLosesAll) {
  const auto pass = [this](uint64_t good, uint64_t bad) {
    add(Figure::acked, good);
    numbers.set(Figure::dropped, DeathReason::rejected, numbers[Figure::dropped] + bad);
    look();
    return watch.loss.is_raised;
  };
  for (uint64_t i = 0; i < kMinutesOfDay + 10; ++i) pass(60, 30);
  for (uint64_t i = 0; i < 10 * kMinutesOfDay; ++i) ASSERT_FALSE(pass(60, 30)) << i;
  EXPECT_TRUE(pass(0, 90));
}

TEST_F(Watching, AShortStatedWaitWithoutAWorkerIsAnAbsence) {
  terms.max_wait_ms = 20'000;
  numbers.set(Figure::ready, 1);
  numbers.set(Figure::ready_since_ms, terms.now_ms + kMinute - 20'000);
  const Harm harm = look();
  EXPECT_TRUE(harm.delays_work() && harm.is_absent);
}

TEST_F(Watching, OnlyTheTimeInTroubleCountsForAPeer) {
  WatchBook book;
  for (uint64_t seconds = 0; seconds <= 90; seconds += 5) {
    const std::set<std::string> troubled{"down", seconds % 30 == 0 ? "restarted" : ""};
    book.note_trouble(troubled, terms.now_ms + seconds * 1000, 5 * kMinute);
  }
  EXPECT_EQ(book.trouble_ms("down"), 90'000U);
  EXPECT_EQ(book.trouble_ms("restarted"), 15'000U);
  book.note_trouble({}, terms.now_ms + 10 * kMinute, 5 * kMinute);
  EXPECT_EQ(book.trouble_ms("down"), 0U);
}

TEST_F(Watching, WhatIsUsualOutlastsARestartAndEndsWithItsQueue) {
  work(10);
  stay_away(60);
  work(kMinutesOfDay);
  Records disk{{"watch-8", "{"}, {"run", "{}"}};
  WatchBook book, later;
  book.open(disk, 2900, terms.now_ms);
  for (uint64_t key = 1; key <= 4; ++key) book.put(key, watch, key != 1);
  book.take_changes(disk, false);
  EXPECT_EQ(disk.at("watch-8"), "");
  EXPECT_LT(disk.at("watch-2").size(), 1400U);
  EXPECT_FALSE(disk.contains("watch-1") || disk.contains("watch-4"));

  later.open(disk, 2900, terms.now_ms += 600 * kMinute);
  watch = later.find(2).value_or(QueueWatch{});
  numbers = {};
  work(1);
  EXPECT_EQ(stay_away(90), 73U);
  later.put(2, watch, true);
  later.end_survey();
  later.take_changes(disk, false);
  EXPECT_EQ(disk.at("watch-3"), "");
  EXPECT_FALSE(later.find(3));
}

}  // namespace
}  // namespace tarry::monitor
