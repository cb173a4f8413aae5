// The session's part in snoozes and deadlines. tests/unit/queue/late_acks_test.cc and
// conformance/jobs/deadlines.py have that of the queue.
#include "unit/session/harness.h"

namespace tarry::testing {
namespace {

class JobDeadlines : public SessionTest {
 protected:
  using Headers = std::vector<std::pair<std::string, FieldValue>>;

  void SetUp() override {
    access.vhost->queues["q"] = home.make_queue("q", true);
    queue().figures.job_deadline_ms = 10'000;
    open_connection();
    open_channel(1);
    consume();
  }
  void send(size_t count, size_t consumer = 0) {
    deliver(consumer, std::vector<std::string>(count, "m"));
  }
  void send_again(uint32_t ordinal) {
    const uint32_t next = std::exchange(queue().next_ordinal, ordinal);
    send(1);
    queue().next_ordinal = next;
  }
  /// Lets time pass, and returns what is taken back. The messages are a, b, c and so on, and a
  /// capital letter has spent an attempt.
  std::string after_s(int seconds) {
    take();
    for (int i = 0; i < 4 * seconds; ++i) advance_ms(250);
    std::string letters;
    for (const OwnWord& one : std::exchange(queue().words, {}))
      letters += static_cast<char>((one.free ? 'a' : 'A') + one.delivery.run.first.ordinal);
    return letters;
  }
  /// Returns the late answers since the last call: a tag and + for an acknowledgement, - for any
  /// other answer, or ? for none.
  std::string late() {
    std::string answers;
    for (const LateAnswer& one : std::exchange(queue().late, {}))
      answers += std::to_string(one.tag.number) + "+-?"[static_cast<int>(one.kind)];
    return answers;
  }
  void ack(uint64_t tag, bool multiple = false) {
    say(1, method::BasicAck{tag, multiple});
    take();
  }
  void word(std::string_view tag, Headers headers = {}) {
    PropertiesBuilder properties;
    properties.headers = FieldTable{std::move(headers)};
    publish(1, "amq.retry", tag, "", false, properties);
  }
  void extend(std::string_view tag, int32_t ms) {
    word(tag, {{"x-retry-extend", FieldValue::int32(ms)}});
  }
};

TEST_F(JobDeadlines, J2_HeadersThatDoNotFitAreRefused) {
  const FieldValue yes = FieldValue::boolean(true), one = FieldValue::int32(1);
  for (const Headers& headers : std::vector<Headers>{
           {{"x-retry-free", yes}},
           {{"x-retry-free", FieldValue::text("yes")}, {"x-retry-delay", one}},
           {{"x-retry-free", yes}, {"x-retry-delay", FieldValue::int32(0)}},
           {{"x-retry-free", yes}, {"x-retry-delay", one}, {"x-retry-permanent", yes}},
           {{"x-retry-extend", FieldValue::int32(0)}},
           {{"x-retry-extend", FieldValue::int64(int64_t{1} << 32)}},
           {{"x-retry-delay", one}, {"x-retry-extend", one}}}) {
    word("1", headers);
    expect_channel_close(1, 406, "invalid header '" + headers[0].first, method_id::basic_publish);
    open_channel(1);
  }
}

TEST_F(JobDeadlines, J21_WaitingInThePrefetchOfABusyChannelCostsNothing) {
  consume("q", "second");
  send(2);
  send(1, 1);
  for (uint64_t tag = 1; tag <= 2; ++tag) {
    EXPECT_EQ(after_s(9), "");
    ack(tag);
  }
  EXPECT_EQ(after_s(9), "");
  EXPECT_EQ(after_s(2), "C");
}

TEST_F(JobDeadlines, J21_SettlingALaterDeliveryRestartsOnlyThoseBehindIt) {
  send(3);
  EXPECT_EQ(after_s(9), "");
  ack(2);
  EXPECT_EQ(after_s(2), "A");
  EXPECT_EQ(after_s(9), "c");
}

TEST_F(JobDeadlines, J21_NoDeliveryWithAShorterDeadlineOvertakes) {
  send(1);
  queue().figures.job_deadline_ms = 1'000;
  send(1);
  queue().figures.job_deadline_ms = 0;
  send(1);
  EXPECT_EQ(after_s(9), "");
  EXPECT_EQ(after_s(60), "Ab");
}

TEST_F(JobDeadlines, J21_EachGetHasItsOwnClock) {
  queue().ready = {"a", "b", "c", "d"};
  for (int i = 0; i < 4; ++i) say(1, method::BasicGet{"q", false});
  EXPECT_EQ(after_s(9), "");
  extend("1", 5'000);
  ack(2);
  EXPECT_EQ(after_s(2), "CD");
  EXPECT_EQ(after_s(4), "A");
}

TEST_F(JobDeadlines, J21_TheClocksOutliveACancelAndAMove) {
  send(2);
  say(1, method::BasicCancel{"t", false});
  EXPECT_EQ(after_s(9), "");
  move_away();
  EXPECT_EQ(after_s(2), "Ab");
}

TEST_F(JobDeadlines, J23_OnlyTheMessageThatHangsSpendsAttempts) {
  send(2);
  EXPECT_EQ(after_s(11), "Ab");
  send_again(1);
  send_again(0);
  EXPECT_EQ(after_s(11), "bA");
  ack(3, true);  // The worker now hangs on the second copy of a.
  send_again(1);
  EXPECT_EQ(after_s(11), "b");
  send(2);
  ack(6);
  EXPECT_EQ(after_s(11), "D");
}

TEST_F(JobDeadlines, J23_AHangFromBeforeTheSettingSpendsNoAttemptOfOthers) {
  queue().figures.job_deadline_ms = 0;
  send(1);
  queue().figures.job_deadline_ms = 10'000;
  send(1);
  EXPECT_EQ(after_s(11), "b");
}

TEST_F(JobDeadlines, J24_LateAnswersFreeTheirPlacesAndReachTheQueueAsSuch) {
  say(1, method::ConfirmSelect{});
  send(4);
  EXPECT_EQ(after_s(11), "Abcd");
  EXPECT_TRUE(queue().overdue.hung);
  word("2");
  expect(1, method_id::basic_nack);
  EXPECT_EQ(queue().overdue.count, 3U);
  EXPECT_FALSE(queue().overdue.hung);
  send(1);
  ack(5, true);
  EXPECT_EQ(queue().overdue.count, 0U);
  ASSERT_EQ(queue().settled.size(), 1U);
  EXPECT_EQ(queue().settled[0].run.run.first.ordinal, 4U);
  EXPECT_EQ(after_s(200), "");
  EXPECT_EQ(late(), "2-1+3+4+");
}

TEST_F(JobDeadlines, J22_TheQueueWaitsTenDeadlinesForAnAnswer) {
  queue().ready = {"a"};
  say(1, method::BasicGet{"q", false});
  EXPECT_EQ(after_s(11), "A");
  send(1);
  EXPECT_EQ(after_s(98), "B");
  EXPECT_EQ(late(), "");
  after_s(3);
  EXPECT_EQ(late(), "1?");
  on_shard([&] { connection->set_blocked(true, "low on disk"); });
  after_s(20);
  on_shard([&] { connection->set_blocked(false, ""); });
  after_s(99);
  EXPECT_EQ(late(), "");
  after_s(3);
  ack(2, true);
  EXPECT_EQ(late(), "2?1+2+");
}

TEST_F(JobDeadlines, J24_AHungConsumerGetsTheRestOfItsChannelsCreditLate) {
  say(1, method::BasicQos{0, 3, true});
  send(1);
  EXPECT_EQ(after_s(11), "A");
  const ConsumeRequest& hung = queue().consumers.at(0);
  on_shard([&] {
    home.reach(hung.from, [&](DeliverySink* sink) { sink->on_credit_wanted(hung.consumer); });
  });
  EXPECT_TRUE(queue().granted.empty());
  EXPECT_EQ(after_s(1), "");
  EXPECT_EQ(queue().granted.at(0).second, 2U);
}

TEST_F(JobDeadlines, J25_AnExtensionAlsoHoldsThoseBehindIt) {
  say(1, method::ConfirmSelect{});
  send(2);
  take();
  for (const int32_t ms : {30'000, 1}) {
    extend("1", ms);
    expect(1, method_id::basic_ack);
  }
  EXPECT_EQ(after_s(29), "");
  EXPECT_EQ(after_s(2), "Ab");
  extend("1", 1);
  expect(1, method_id::basic_nack);
  EXPECT_EQ(queue().overdue.count, 2U);
}

TEST_F(JobDeadlines, J25_TheConsumerTimeoutAlsoCoversOverdueTags) {
  queue().figures.consumer_timeout_ms = 20'000;
  send(1);
  EXPECT_EQ(after_s(22), "A");
  expect_channel_close(1, 406, "timed out", 0);
  EXPECT_EQ(late(), "1-");
  EXPECT_TRUE(queue().settled.empty());
}

TEST_F(JobDeadlines, J26_ASettlementInATransactionHasNoDeadlineUntilItIsRolledBack) {
  say(1, method::TxSelect{});
  send(2);
  ack(1);
  extend("2", 20'000);
  EXPECT_EQ(after_s(19), "");
  EXPECT_EQ(after_s(2), "B");
  ack(2);
  say(1, method::TxRollback{});
  EXPECT_EQ(after_s(9), "");
  EXPECT_EQ(after_s(2), "A");
  ack(2, true);
  publish(1, "", "q", "next");
  EXPECT_EQ(late(), "");
  queue().order.clear();
  say(1, method::TxCommit{});
  expect(1, method_id::tx_commit_ok);
  EXPECT_EQ(late(), "1+2+");
  EXPECT_EQ(queue().order, (std::vector<std::string>{"publish", "late", "late", "sync"}));
  EXPECT_EQ(queue().overdue.count, 0U);
  EXPECT_TRUE(queue().settled.empty());
}

TEST_F(JobDeadlines, J26_TheClocksStartAgainAfterAnAlarm) {
  send(1);
  on_shard([&] { connection->set_blocked(true, "low on disk"); });
  EXPECT_EQ(after_s(60), "");
  on_shard([&] { connection->set_blocked(false, ""); });
  EXPECT_EQ(after_s(9), "");
  EXPECT_EQ(after_s(3), "A");
}

}  // namespace
}  // namespace tarry::testing
