#include <gmock/gmock.h>
#include <gtest/gtest.h>

#include <random>

#include "tarrymq/monitor/incident_book.h"

namespace tarry::monitor {
namespace {

/// Times are minutes, and the book looks once in each.
class Incidents : public ::testing::Test {
 protected:
  using Lines = std::vector<std::string>;
  static constexpr uint64_t kMinute = 60'000;

  Incidents() { restart(0); }
  void restart(uint64_t minutes) {
    book = std::make_unique<IncidentBook>(50, 5 * kMinute);
    book->open(disk, now_ms, now_ms + minutes * kMinute);
    now_ms += minutes * kMinute;
  }
  Concern failing(uint64_t count, const std::string& queue = "q", const char* vhost = "/") {
    return {.kind = ConcernKind::failing,
            .needs_action = count >= 10,
            .size = count,
            .cause = &bank,
            .vhost = vhost,
            .queue = queue,
            .backlog = count};
  }
  static Concern muted(Concern concern) {
    concern.needs_action = false;
    concern.is_muted = true;
    return concern;
  }
  Concern dead(uint64_t count, const CauseRow& cause) {
    return {.kind = ConcernKind::dead_letters,
            .size = count,
            .cause = &cause,
            .since_ms = cause.first_ms,
            .last_ms = now_ms,
            .vhost = "/",
            .queue = "q",
            .shown = Shown::in_timeline};
  }
  Concern outage(const CauseRow& cause) {
    Concern concern = failing(50);
    concern.cause = &cause;
    concern.since_ms = now_ms + kMinute;
    return concern;
  }
  void pass(uint64_t minutes, const std::vector<Concern>& concerns = {}) {
    for (uint64_t i = 0; i < minutes; ++i) {
      const IncidentBook::Survey survey{true, now_ms += kMinute};
      for (const Concern& concern : concerns) book->see(survey, concern);
      book->finish(survey);
      for (auto one = book->next_untold(0); one; one = book->next_untold(one->id)) {
        told.push_back(std::string(one->level()) + (one->is_open ? " began" : " ended"));
        book->set_told(one->id, one->news(), true);
      }
      Records changes;
      book->take_changes(changes, true);
      for (const auto& [name, value] : changes) disk[name] = value;
      std::erase_if(disk, [](const auto& one) { return one.second.empty(); });
    }
  }
  std::vector<Incident> all() const {
    return book->list(SIZE_MAX, [](const Incident&) { return true; });
  }
  Lines stories() const {
    Lines lines;
    for (const Incident& one : all()) {
      lines.push_back(std::to_string(one.began_ms / kMinute) + "-" +
                      std::to_string(one.ended_ms / kMinute) + " " + one.story());
    }
    return lines;
  }

  const CauseRow bank{"/", "q", "HTTP 503", "", "id"}, input{"/", "q", "no address", "", "other"};
  uint64_t now_ms = 0;
  Records disk;
  Lines told;
  std::unique_ptr<IncidentBook> book;
};

TEST_F(Incidents, AFlappingQueueIsOneIncidentAlsoAcrossARestart) {
  for (uint64_t i = 0; i < 20; ++i) {
    pass(1, {failing(1204 - i)});
    pass(3);
    if (i == 10) restart(60);
  }
  pass(5);
  EXPECT_EQ(stories(), Lines{"1-138 HTTP 503. The backlog reached 1,204 messages, and none died. "
                             "The trouble began 20 times."});
  EXPECT_EQ(told, (Lines{"action began", "action ended"}));
}

TEST_F(Incidents, WhatARestartHasCuredEndedWithTheLastRun) {
  pass(3, {failing(10)});
  restart(60);
  pass(1);
  EXPECT_EQ(stories(), Lines{"1-3 HTTP 503. The backlog reached 10 messages, and none died."});
}

TEST_F(Incidents, AnOutageHasItsOwnBeginningAndOnlyItsOwnDeadLetters) {
  const Concern old = dead(380, bank);
  pass(10, {old});
  pass(2, {old, dead(1, input)});
  const Concern down = outage(bank);
  pass(4, {down, old, dead(2, input)});
  const Concern more = dead(383, bank);
  pass(5, {down, more});
  pass(30, {more});
  restart(1);
  pass(30, {more});
  EXPECT_EQ(stories(), (Lines{"13-22 HTTP 503. The backlog reached 50 messages, and 3 died.",
                              "11-14 no address. 2 messages died."}));
  EXPECT_EQ(told, (Lines{"notice began", "action began", "notice ended", "action ended"}));
}

TEST_F(Incidents, AnOutageDoesNotTakeTheDeathsOfTheCauseThatComesToTheTop) {
  CauseRow few = input, many = bank;
  few.dead = 101;
  many.dead = 221;
  const auto surge = [this](const CauseRow& top) {
    Concern concern = outage(top);
    concern.died = top.dead;
    return concern;
  };
  pass(1);
  pass(1, {surge(few), dead(101, few), dead(221, many)});
  pass(2, {surge(many), dead(101, few), dead(221, many)});
  // A redrive has taken all dead letters, so only the count of the whole queue is left.
  Concern whole = outage(bank);
  whole.died = 322;
  pass(2, {whole});
  pass(1);
  EXPECT_EQ(stories(), (Lines{"2-4 HTTP 503. 221 messages died.",
                              "2-7 no address. The backlog reached 50 messages, and 101 died."}));
}

TEST_F(Incidents, ANoticeKeepsItsCauseOnceItHasDeaths) {
  Concern notice = failing(5);
  notice.cause = &input;
  pass(1);
  pass(1, {notice, dead(4, input)});
  pass(2, {outage(bank)});
  pass(1);
  EXPECT_EQ(stories(), (Lines{"3-5 HTTP 503. The backlog reached 50 messages, and none died.",
                              "2-3 no address. The backlog reached 5 messages, and 4 died."}));
}

TEST_F(Incidents, AnOutageDoesNotBeginWithTheEarlierDeathsOfItsCause) {
  pass(1);
  for (uint64_t count = 1; count <= 3; ++count) pass(1, {dead(count, bank)});
  pass(2, {outage(bank)});
  pass(1);
  EXPECT_EQ(stories(), (Lines{"5-7 HTTP 503. The backlog reached 50 messages, and none died.",
                              "2-5 HTTP 503. 3 messages died."}));
}

TEST_F(Incidents, AnotherCauseBeginsAnIncidentUnlessItWasPartOfTheOutage) {
  pass(2, {outage(bank)});
  pass(2, {outage(input)});  // It has no first time, so it is older than the incident.
  ASSERT_EQ(all().size(), 1U);
  CauseRow later{"/", "q", "disk full", "", "third", 3};
  later.first_ms = now_ms + 1;
  pass(2, {outage(later)});
  pass(2);
  pass(2, {outage(input)});
  pass(1);
  EXPECT_EQ(stories(), (Lines{"9-11 no address. The backlog reached 50 messages, and none died.",
                              "5-7 disk full. The backlog reached 50 messages, and none died.",
                              "1-5 HTTP 503. The backlog reached 50 messages, and none died."}));
}

TEST_F(Incidents, TheEndIsNotToldWhileTheOverviewIsRed) {
  pass(1);
  const Concern lost{.kind = ConcernKind::lost,
                     .needs_action = true,
                     .size = 3,
                     .last_ms = now_ms + 1,
                     .vhost = "/",
                     .queue = "q"};
  pass(15, {lost});
  EXPECT_EQ(told, Lines{"action began"});
  pass(5);
  EXPECT_EQ(told, (Lines{"action began", "action ended"}));
}

TEST_F(Incidents, AMuteIsNoRecovery) {
  pass(2, {failing(10)});
  pass(5, {muted(failing(10))});
  EXPECT_THAT(stories().back(), ::testing::EndsWith("It may have gone on, but a user muted it."));
  EXPECT_EQ(told, (Lines{"action began", "action ended"}));
}

TEST_F(Incidents, TroubleThatEachNotificationCausesComesToAnEnd) {
  pass(1, {failing(10)});
  size_t handled = 0;
  for (int minute = 0; minute < 200; ++minute) {
    const bool has_news = std::exchange(handled, told.size()) < told.size();
    pass(1, std::vector(has_news ? 1U : 0U, failing(10)));
  }
  EXPECT_EQ(told.size(), 5U);
}

TEST_F(Incidents, AFloodStaysWithinTheBoundAndSparesOtherVhosts) {
  pass(1, {failing(10, "q", "quiet")});
  std::seed_seq seed{1};
  std::mt19937 random(seed);
  for (int minute = 0; minute < 500; ++minute) {
    std::vector<Concern> concerns(random() % 40);
    for (Concern& one : concerns) one = failing(random() % 20, std::to_string(random() % 200));
    pass(1, concerns);
    const std::vector<Incident> before = all();
    ASSERT_LE(before.size(), 50U);
    ASSERT_EQ(disk.size(), before.size());
    if (random() % 20 != 0) continue;
    restart(0);
    ASSERT_TRUE(all() == before);
  }
  EXPECT_EQ(all().back().vhost, "quiet");
  EXPECT_THAT(stories(), ::testing::Contains(::testing::HasSubstr("Too many queues")));
}

TEST_F(Incidents, TheVhostWithTheMostOpenOnesGivesWayAndNoFalseEndIsTold) {
  std::vector<Concern> concerns;
  const auto add = [&](const char* vhost, int count) {
    for (int i = 0; i < count; ++i) concerns.push_back(failing(10, std::to_string(i), vhost));
  };
  const auto open_in = [this](const char* vhost) {
    return std::ranges::count_if(
        all(), [vhost](const Incident& one) { return one.is_open && one.vhost == vhost; });
  };
  add("neighbour", 50);
  pass(2, concerns);
  EXPECT_EQ(open_in("neighbour"), 5);
  restart(1);
  add("shop", 2);
  pass(20, concerns);
  EXPECT_EQ(open_in("shop"), 2);
  EXPECT_EQ(open_in("neighbour"), 3);
  EXPECT_EQ(told, Lines(5 + 1 + 2, "action began"));  // One is about what did not fit.
  EXPECT_THAT(stories(), ::testing::Contains(::testing::HasSubstr("may have gone on")).Times(2));

  for (const char* vhost : {"a", "b", "c", "d", "e", "f", "g"}) add(vhost, 3);
  pass(2, concerns);
  for (const char* vhost : {"neighbour", "shop", "a", "g"}) EXPECT_EQ(open_in(vhost), 1) << vhost;
}

TEST_F(Incidents, NeitherTwoLevelsNorDeletedVhostsTakeMoreThanOneShare) {
  const auto add = [this](const std::string& vhost, Severity severity) {
    book->add({.vhost = vhost, .severity = severity});
  };
  for (int i = 0; i < 16; ++i) add("shop", Severity::outage);
  for (int i = 0; i < 100; ++i) {
    add("neighbour", i % 2 == 0 ? Severity::outage : Severity::notice);
    add("trial" + std::to_string(i), Severity::outage);
    book->hide_vhost("trial" + std::to_string(i), 0);
  }
  EXPECT_EQ(std::ranges::count(all(), "shop", &Incident::vhost), 16);
}

TEST_F(Incidents, StoredOnesKeepOpeningAndBrokenOnesAreErased) {
  const std::string stored = Json::parse(R"({"id": 7, "topic": "failures", "vhost": "/",
      "queue": "q", "subject": "", "kind": "breaker", "kinds": ["breaker"], "text": "t",
      "cause": "c", "cause_id": "i", "cause_size": 1, "link_queue": "", "severity": 2,
      "audience": 0, "began_ms": 60000, "ended_ms": 120000, "episodes": 1, "queue_id": 3,
      "waited": 4, "failed": 5, "died": 6, "letters": 2, "is_open": false, "of_queues": true,
      "was_emptied": false, "told": 3})")
                                 .dump();
  disk = {{"incident-7", stored}, {"incident-8", "{"}, {"incident-9", R"({"id": "9"})"}};
  restart(0);
  pass(1);
  ASSERT_EQ(stories(),
            Lines{"1-2 c. The backlog reached 4 messages, and 6 died. A breaker opened."});
  EXPECT_EQ(disk, (Records{{"incident-7", stored}}));
  EXPECT_TRUE(told.empty());
}

}  // namespace
}  // namespace tarry::monitor
