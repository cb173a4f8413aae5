// What the answer to an overdue delivery does to its message (job-spec 22 and 24).
#include <gtest/gtest.h>

#include "support/flow_world.h"

namespace tarry::test {
namespace {

class LateAcks : public FlowWorld {
 public:
  LateAcks() {
    retry_queue(1000, 1, 1);
    settings_.jobs = std::make_shared<FlowSettings>(FlowSettings{.job_deadline_ms = 1000});
  }

 protected:
  using Kind = LateAnswer::Kind;

  LateAnswer take_back_here(const std::string& name, bool free = false) {
    OwnWord taken = free ? word("", 0) : word("too slow");
    taken.delivery = release(name).run();
    taken.free = free;
    taken.overdue = true;
    taken.tag = {kConnection, 1, ++token_};
    queue_->settle_by_word(taken);
    return {taken.delivery, taken.tag};
  }
  LateAnswer take_back(const std::string& name, bool free = false) {
    LateAnswer late;
    on_shard([&] { late = take_back_here(name, free); });
    return late;
  }
  void answer(LateAnswer late, Kind kind = Kind::ack) {
    late.kind = kind;
    on_shard([&] { queue_->settle_late(late); });
  }
  /// Returns the first delivery of a1, whose last one is then unacknowledged.
  LateAnswer reach_last_attempt() {
    send("a1");
    const LateAnswer first = take_back(gets());
    advance(1000);
    EXPECT_EQ(gets(), "a1/1");
    return first;
  }
  /// Returns the numbers of ready, unacknowledged and delayed messages.
  std::string held() {
    return std::to_string(ready()) + " " + std::to_string(figure(Figure::unacked)) + " " +
           std::to_string(delayed());
  }
  void expect_gone_for_good() {
    EXPECT_EQ(held(), "0 0 0");
    EXPECT_EQ(dead(), "");
    crash();
    advance(60'000);
    EXPECT_EQ(gets(), "");
    EXPECT_EQ(dead(), "");
  }
};

TEST_F(LateAcks, J24_ItEndsAMessageThatWaitsOrIsReady) {
  apply();
  send("a1 b1 c1 d1");
  ASSERT_EQ(gets(), "a1 b1 c1 d1");
  const LateAnswer due = take_back("a1"), requeued = take_back("b1");
  advance(1000);
  ASSERT_EQ(gets(), "a1/1 b1/1");
  const LateAnswer free = take_back("a1", true);
  end(Outcome::cut_off, "b1");
  const LateAnswer waiting = take_back("c1"), other = take_back("d1");
  EXPECT_EQ(held(), "2 0 2");
  for (const LateAnswer& late : {due, requeued, waiting}) answer(late);
  answer(free, Kind::other);
  answer(other, Kind::other);
  EXPECT_EQ(held(), "0 0 1");
  EXPECT_EQ(figure(Figure::acked), 3U);
  EXPECT_EQ(figure(Figure::ready_bytes), 0U);
  advance(1000);
  EXPECT_EQ(drain(), "d1/1");
  expect_gone_for_good();
}

TEST_F(LateAcks, J24_AnotherDeliveryNeitherComesBackNorDies) {
  apply();
  for (const Outcome outcome : {Outcome::ack, Outcome::nack_requeue, Outcome::drop,
                                Outcome::channel_closed, Outcome::not_delivered}) {
    answer(reach_last_attempt());
    EXPECT_EQ(held(), "0 1 0");
    end(outcome, "a1");
    EXPECT_EQ(held(), "0 0 0");
  }
  answer(reach_last_attempt());
  const LateAnswer second = take_back("a1");
  EXPECT_EQ(held(), "0 0 0");
  answer(second, Kind::none);
  expect_gone_for_good();
}

TEST_F(LateAcks, J24_ItSurvivesACrashWhileAnotherDeliveryIsOut) {
  apply();
  answer(reach_last_attempt());
  crash();
  expect_gone_for_good();
}

TEST_F(LateAcks, J24_ItEndsAHaltAndAFullDiskDoesNotStopIt) {
  use_groups(GroupOrder::strict);
  apply();
  reach_last_attempt();
  const LateAnswer last = take_back("a1");
  send("a2");
  ASSERT_EQ(state("a"), GroupState::halted);
  answer(last);
  ASSERT_EQ(gets(), "a2");
  fill_disk();
  answer(take_back("a2"));
  fill_disk(false);
  advance(2000);
  expect_gone_for_good();
}

TEST_F(LateAcks, J24_ItLeavesLaterMessagesAloneAfterAPurgeOrARedrive) {
  apply();
  send("a1");
  const LateAnswer purged = take_back(gets());
  ASSERT_EQ(purge(), 1U);
  send("a2");
  const LateAnswer moved = take_back(gets(), true);
  ASSERT_EQ(held(), "1 0 0");
  ASSERT_EQ(redrive(), 1U);
  send("a3 a4");
  answer(purged);
  answer(moved);
  EXPECT_EQ(drain(), "a3 a4");
}

TEST_F(LateAcks, J24_AMessageThatHasDiedOfAFailureStaysADeadLetter) {
  apply();
  const LateAnswer first = reach_last_attempt();
  letters_->answer.reset();
  nack("a1");
  answer(first);
  crash();
  advance(60'000);
  EXPECT_EQ(dead(), "a1:delivery_limit");
}

TEST_F(LateAcks, J24_ItClosesTheBreakerOfTheQueue) {
  flow_.breaker_failures = 2;
  apply();
  send("1 2");
  ASSERT_EQ(gets(), "1 2");
  const LateAnswer first = take_back("1"), second = take_back("2");
  answer(first, Kind::other);
  EXPECT_EQ(figure(Figure::breaker_open), 1U);
  answer(second);
  EXPECT_EQ(figure(Figure::breaker_open), 0U);
}

TEST_F(LateAcks, J24_ItClosesTheBreakerOfItsGroupWhileItsProbeIsOut) {
  use_groups();
  flow_.breaker_failures = 2;
  apply();
  send("a1 a2");
  ASSERT_EQ(gets(), "a1 a2");
  const LateAnswer first = take_back("a1");
  take_back("a2");
  advance(1000);
  ASSERT_EQ(gets(), "a1/1");
  answer(first);
  EXPECT_EQ(figure(Figure::groups_breaker_open), 0U);
  EXPECT_EQ(gets(), "a2/1");
}

TEST_F(LateAcks, J22_TheLastAttemptWaitsForTheAcknowledgementOfAnyDelivery) {
  apply();
  for (const bool of_first : {true, false}) {
    const LateAnswer first = reach_last_attempt(), last = take_back("a1");
    EXPECT_EQ(held(), "0 1 0");
    answer(of_first ? first : last);
    EXPECT_EQ(held(), "0 0 0");
    answer(of_first ? last : first, Kind::other);
  }
  expect_gone_for_good();
}

TEST_F(LateAcks, J22_TheLastAttemptDiesWhenItsOwnTagEndsWithoutSuccess) {
  apply();
  for (const Kind kind : {Kind::other, Kind::none}) {
    const LateAnswer first = reach_last_attempt(), last = take_back("a1");
    answer(first, kind);
    EXPECT_EQ(dead(), "");
    answer(last, kind);
    ASSERT_EQ(letters_->letters.size(), 1U);
    EXPECT_EQ(*letters_->letters[0].headers().find("x-last-error")->text(), "too slow");
    answer(last);
    EXPECT_EQ(dead(), "a1:delivery_limit");
    EXPECT_EQ(held(), "0 0 0");
  }
}

TEST_F(LateAcks, J22_ACrashRepeatsTheLastAttempt) {
  apply();
  reach_last_attempt();
  take_back("a1");
  crash();
  EXPECT_EQ(gets(), "a1/1");
}

TEST_F(LateAcks, J22_AnExpiredMessageWaitsTooEvenIfItsRecordMustBeRead) {
  settings_.message_ttl_ms = 500;
  apply();
  send("a1 b1 c1");
  restart();
  ASSERT_EQ(gets(), "a1 b1 c1");
  advance(5000);
  files_.cold = true;
  LateAnswer open;
  on_shard([&] {
    for (const auto& [name, kind] : {std::pair("a1", Kind::ack), {"b1", Kind::other}}) {
      LateAnswer late = take_back_here(name);
      late.kind = kind;
      queue_->settle_late(late);
    }
    open = take_back_here("c1", true);
  });
  wait_until([&] { return held() == "0 1 0" && !letters_->letters.empty(); });
  EXPECT_EQ(dead(), "b1:expired");
  answer(open);
  expect_gone_for_good();
}

TEST_F(LateAcks, J18_TheRepublishOfAnOverdueJobIsNoDuplicate) {
  settings_.jobs = std::make_shared<FlowSettings>(FlowSettings{
      .job_id_by = KeySource{KeySource::Kind::header, "k"}, .job_keep = JobKeep::first});
  apply();
  send("a1");
  const LateAnswer late = take_back(gets());
  answer(late, Kind::none);
  send("a2");
  answer(late);
  send("a3");
  advance(1000);
  EXPECT_EQ(drain(), "a2");
}

}  // namespace
}  // namespace tarry::test
