// A queue on a disk without free space (retry-spec 28). tests/fault/full_disk_retries.py covers
// writes and reads that fail.
#include <set>

#include "support/queue_world.h"
#include "tarrymq/queue/waiting.h"

namespace tarry::test {
namespace {

class FullDisk : public QueueWorld {
 protected:
  void set_full(bool full) {
    files_.full = full;
    wait_until([&] { return store_->refuses_appends() == full; });
  }
  Got next() {
    const auto got = get();
    EXPECT_TRUE(got);
    return got.value_or(Got{});
  }
  /// Leaves the message "a" paced in a new queue.
  void pace_one() {
    declare();
    publish({"a"});
    set_full(true);
    settle(Outcome::nack_requeue, {next()});
  }
};

TEST_F(FullDisk, Rule28_ARejectionIsRequeuedUncountedAndPaced) {
  retry_queue(60'000, 1, 2);
  pace_one();
  for (int round = 0; round < 5; ++round) {
    EXPECT_EQ(ready(), 1u);
    advance(900);
    EXPECT_FALSE(get());
    advance(101);
    const Got got = next();
    EXPECT_EQ(got.counter, 0u);
    EXPECT_TRUE(got.redelivered);
    settle(Outcome::nack_requeue, {got});
  }
  set_full(false);
  advance(1001);
  settle(Outcome::nack_requeue, {next()});
  EXPECT_EQ(delayed(), 1u);
  advance(60'001);
  EXPECT_EQ(next().counter, 1u);
}

TEST_F(FullDisk, Rule28_ManyMessagesTakeTurnsAndAllReturnAfterwards) {
  retry_queue(60'000);
  identity_.max_priority = 1;
  declare();
  on_shard([&] {
    for (int n = 0; n < 300; ++n)
      publish_here({.body = std::to_string(n), .priority = static_cast<uint8_t>(n % 2)});
  });
  consume(1);
  set_full(true);
  std::set<std::string> seen;
  for (int round = 0; round < 3; ++round) {
    settle(Outcome::nack_requeue, sink_.take());
    advance(1001);
    EXPECT_EQ(sink_.deliveries.size(), 100u);
    for (const Got& got : sink_.deliveries) seen.insert(got.body);
  }
  EXPECT_EQ(seen.size(), 300u);
  set_full(false);
  advance(1001);
  EXPECT_EQ(sink_.deliveries.size(), 300u);
}

TEST_F(FullDisk, Rule28_FreshMessagesGoFirst) {
  retry_queue(60'000);
  declare();
  publish({"a", "b", "c"});
  set_full(true);
  for (const char* body : {"a", "b", "c", "a"}) {
    const Got got = next();
    EXPECT_EQ(got.body, body);
    settle(Outcome::nack_requeue, {got});
    advance(1001);
  }
}

TEST_F(FullDisk, NoKindOfReturnExceedsTheDeliveryLimit) {
  settings_.delivery_limit = 0;
  pace_one();
  for (const Outcome outcome :
       {Outcome::reject_requeue, Outcome::channel_closed, Outcome::recovered, Outcome::timed_out}) {
    advance(1001);
    settle(outcome, {next()});
  }
  restart();
  EXPECT_EQ(next().counter, 0u);
}

TEST_F(FullDisk, ASettlementThroughAmqRetryIsRequeuedAndNotConfirmed) {
  retry_queue(60'000, 1, 0);
  declare();
  publish({"a"});
  set_full(true);
  OwnWord word;
  word.publish_number = 1;
  say(next(), word);
  ASSERT_EQ(sink_.confirms.size(), 1u);
  EXPECT_TRUE(sink_.confirms[0].refused);
  EXPECT_EQ(ready(), 1u);
}

TEST_F(FullDisk, PacedMessagesDoNotCountAgainstMaxLength) {
  retry_queue(60'000);
  settings_.max_length = 1;
  declare();
  publish({"a"});
  const Got first = next();
  publish({"b"});
  set_full(true);
  settle(Outcome::nack_requeue, {first});
  publish({"refused"});
  set_full(false);
  advance(1001);
  settle(Outcome::put_back, {next()});
  EXPECT_EQ(ready(), 2u);
  EXPECT_TRUE(next().redelivered);
  EXPECT_EQ(get_body(), "b");
}

TEST_F(FullDisk, PacedMessagesExpire) {
  retry_queue(60'000);
  settings_.message_ttl_ms = 500;
  dead_letter_to("dead");
  pace_one();
  advance(501);
  EXPECT_EQ(ready(), 0u);
  EXPECT_EQ(letters_->letters.size(), 1u);
}

TEST_F(FullDisk, PacedMessagesArePurged) {
  retry_queue(60'000);
  pace_one();
  EXPECT_TRUE(remove(false, true).error);
  EXPECT_EQ(purge(), 1u);
  advance(1001);
  EXPECT_FALSE(get());
}

TEST_F(FullDisk, PostponementsWriteNothing) {
  retry_queue(200);
  settings_.max_length = 1;
  settings_.overflow = Overflow::reject_publish;
  declare();
  publish({"a"});
  settle(Outcome::nack_requeue, {next()});
  publish({"b"});
  set_full(true);
  for (int n = 0; n < 3; ++n) advance(201);
  const uint64_t before = figure(Figure::disk_bytes);
  for (int n = 0; n < 10; ++n) advance(201);
  EXPECT_EQ(figure(Figure::disk_bytes), before);
  EXPECT_EQ(delayed(), 1u);
}

TEST_F(FullDisk, AQueueOutlivesXExpiresWhileItHoldsDeadLetters) {
  settings_.message_ttl_ms = 100;
  settings_.expires_ms = 200;
  dead_letter_to("dead");
  letters_->answer = DeadLetterResult::no_room;
  declare();
  publish({"a"});
  advance(101);
  advance(5000);
  EXPECT_TRUE(remove(false, true).error);
  EXPECT_TRUE(letters_->removed.empty());
  letters_->answer = DeadLetterResult::stored;
  advance(10'001);
  advance(1001);
  EXPECT_EQ(letters_->dropped.size(), 1u);
  EXPECT_EQ(letters_->removed.size(), 1u);
}

TEST_F(FullDisk, AnOperatorsDeadLetterIsHeldAndNotRetriedAsWell) {
  retry_queue(1000);
  dead_letter_to("dead");
  letters_->answer = DeadLetterResult::no_room;
  declare();
  publish({"a"});
  settle(Outcome::nack_requeue, {next()});
  WaitingOrder order;
  order.act = WaitingAct::dead_letter;
  on_shard([&] { queue_->act_on_waiting(order, [](const WaitingOutcome&) {}); });
  advance(1001);
  EXPECT_FALSE(get());
  letters_->answer = DeadLetterResult::stored;
  advance(10'001);
  EXPECT_EQ(letters_->dropped.size(), 1u);
}

TEST_F(FullDisk, AStalledActionEndsWhenItsDeadLetterExchangeIsRemoved) {
  retry_queue(1000);
  dead_letter_to("dead");
  letters_->answer.reset();
  declare();
  on_shard([&] {
    for (int n = 0; n < 1100; ++n) publish_here({.body = "a"});
  });
  consume(1);
  settle(Outcome::nack_requeue, sink_.take());
  WaitingOrder order;
  order.act = WaitingAct::dead_letter;
  on_shard([&] { queue_->act_on_waiting(order, [](const WaitingOutcome&) {}); });
  settings_.dead_letter_exchange.reset();
  on_shard([&] { queue_->apply(settings_); });
  on_shard([&] { letters_->answer_all(SIZE_MAX); });
  EXPECT_TRUE(letters_->letters.empty());
  EXPECT_GT(delayed(), 0u);
}

}  // namespace
}  // namespace tarry::test
