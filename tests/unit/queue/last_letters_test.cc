// Tests the dead letters of refused publishes and of queues that are being deleted.
#include <gtest/gtest.h>

#include "support/queue_world.h"

namespace tarry::test {
namespace {

class RefusedLetters : public QueueWorld {
 protected:
  void refuse_one() {
    dead_letter_to("dead");
    settings_.max_length = 0;
    settings_.overflow = Overflow::reject_publish_dlx;
    declare();
    Message message{.body = "m", .publish_number = 1};
    message.headers.set("x-delivery-count", FieldValue::int64(7));
    publish(message);
  }
};

TEST_F(RefusedLetters, Rule15_OnlyAQueueThatCountsRemovesTheClientsCount) {
  for (const bool counts : {false, true}) {
    for (const bool holds : {false, true}) {
      identity_.type = counts ? QueueType::quorum : QueueType::classic;
      settings_.dead_letter_at_least_once = holds;
      letters_->letters.clear();
      refuse_one();
      EXPECT_EQ(letters_->letters.at(0).headers().find("x-delivery-count") == nullptr, counts);
    }
  }
}

TEST_F(RefusedLetters, Rule41_ThePublisherGetsANackAndTheLetterIsHeld) {
  settings_.dead_letter_at_least_once = true;
  letters_->answer = DeadLetterResult::no_route;
  refuse_one();
  ASSERT_EQ(sink_.confirms.size(), 1u);
  EXPECT_TRUE(sink_.confirms[0].refused);
  EXPECT_EQ(purge(), 0u);
  EXPECT_EQ(figure(Figure::dead_lettering), 1u);
  EXPECT_FALSE(remove().error);
  EXPECT_EQ(letters_->removed.size(), 1u);
}

class LastLetters : public QueueWorld {
 protected:
  void move_in(const Origin& origin) {
    PublishRequest request;
    request.route = request.header = as_bytes(std::string_view("never read"));
    request.body = request.header;
    request.persistent = true;
    request.origin = &origin;
    on_shard([&] { queue_->publish(request); });
  }
};

TEST_F(LastLetters, AutoDeleteSendsLettersThatExceedOneTurnsBudget) {
  constexpr size_t kCount = 40;
  identity_.auto_delete = true;
  dead_letter_to("dead");
  declare();
  consume(1);
  for (size_t i = 0; i < kCount; ++i) publish({.body = std::string(60'000, 'x')});
  on_shard([&] {
    for (const Got& got : sink_.take()) queue_->settle(Outcome::drop, std::vector{got.run()});
    queue_->cancel(ConsumerId(1), here(), ++token_, false);
  });
  wait_until([&] { return last_reply().token == token_; });
  EXPECT_EQ(letters_->removed.size(), 1u);
  EXPECT_EQ(letters_->letters.size(), kCount);
}

TEST_F(LastLetters, RequestsAndACleanStopWaitForTheEnd) {
  dead_letter_to("dead");
  letters_->answer.reset();
  declare();
  consume(1, 1);
  publish({"m"});
  settle(Outcome::drop, sink_.take());
  sink_.replies.clear();
  remove();
  stat();
  bool flushed = false;
  on_shard([&] { queues_->flush([&] { flushed = true; }); });
  EXPECT_FALSE(flushed);
  EXPECT_TRUE(sink_.replies.empty());
  on_shard([&] { letters_->answer_all(1); });
  wait_until([&] { return flushed; });
  ASSERT_EQ(sink_.replies.size(), 2u);
  EXPECT_FALSE(sink_.replies[0].error);
  EXPECT_TRUE(sink_.replies[1].error);
}

TEST_F(LastLetters, ASourceThatNeverClosesItsMoveDelaysTheEndByTenSeconds) {
  declare();
  move_in({QueueId(99)});
  remove();
  EXPECT_TRUE(letters_->removed.empty());
  advance(10'000);
  EXPECT_EQ(letters_->removed.size(), 1u);
}

TEST_F(LastLetters, ATransientTargetAnswersPurgeAndCommitAfterTheSourcesDrop) {
  identity_.durable = false;
  declare();
  const Origin earlier{QueueId(98)}, later{QueueId(99)};
  move_in(earlier);
  purge();
  on_shard([&] { queue_->sync(here(), ++token_); });
  move_in(later);
  EXPECT_TRUE(sink_.replies.empty());
  on_shard([&] { queue_->close_move(earlier); });
  EXPECT_EQ(sink_.replies.size(), 2u);
}

using SlowStart = QueueWorld;

TEST_F(SlowStart, DoesNotCountTowardsXExpires) {
  settings_.expires_ms = 1000;
  on_shard([&] {
    queue_ = queues_->recover(QueueId(1), identity_, settings_, origins_);
    clock_.advance_ms(5000);
  });
  advance(999);
  EXPECT_TRUE(letters_->removed.empty());
  advance(1);
  EXPECT_EQ(letters_->removed.size(), 1u);
}

}  // namespace
}  // namespace tarry::test
