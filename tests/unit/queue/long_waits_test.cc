// What a queue does and keeps while messages wait for a long time or fail many times.
#include <gtest/gtest.h>

#include "storage/due/due_store.h"
#include "support/queue_world.h"

namespace tarry::test {
namespace {

class LongWaits : public QueueWorld {
 protected:
  /// Leaves `count` retries waiting for a second in a queue that one ready message fills.
  void wait_at_full_queue(size_t count, std::optional<std::string> last_expiration = {}) {
    retry_queue(1000);
    dead_letter_to("dead");
    declare();
    on_shard([&] {
      for (size_t i = 1; i < count; ++i) publish_here({.body = "m"});
      publish_here({.body = "last", .expiration = last_expiration});
    });
    consume(consumer(1));
    wait_until([&] { return sink_.deliveries.size() == count; });
    on_shard([&] { queue_->cancel(ConsumerId(1), here(), ++token_); });
    settle(Outcome::reject_requeue, sink_.deliveries);
    settings_.max_length = 1;
    settings_.overflow = Overflow::reject_publish;
    on_shard([&] { queue_->apply(settings_); });
    publish({"fills"});
    ASSERT_EQ(delayed(), count);
  }
  void pass_seconds(int count) {
    for (int i = 0; i < count; ++i) advance(1000);
  }
  int64_t entries_in_memory() { return static_cast<DueStoreCore&>(store_->due()).in_memory(); }
};

TEST_F(LongWaits, Rule25_PostponementsWriteNothing) {
  wait_at_full_queue(100);
  pass_seconds(2);
  const uint64_t before = figure(Figure::disk_bytes);
  pass_seconds(10);
  EXPECT_EQ(figure(Figure::retries_postponed), 1200u);
  EXPECT_EQ(figure(Figure::disk_bytes), before);
}

TEST_F(LongWaits, Rule25_ALargeBacklogStaysDueUntilThereIsRoomOrAMessageExpires) {
  constexpr uint64_t kCount = 33'000;
  wait_at_full_queue(kCount, "20000");
  pass_seconds(10);
  EXPECT_GT(figure(Figure::retries_postponed), 0u);
  EXPECT_LT(figure(Figure::retries_postponed), 200u);
  EXPECT_EQ(figure(Figure::owed_since_ms), 0u);
  EXPECT_EQ(get_body(), "fills");
  EXPECT_EQ(get_body(), "m");
  EXPECT_EQ(ready(), 1u);
  pass_seconds(9);
  EXPECT_TRUE(letters_->letters.empty());
  pass_seconds(3);
  wait_until([&] { return !letters_->letters.empty(); });
  EXPECT_EQ(letters_->letters[0].body, "last");
  EXPECT_EQ(delayed(), kCount - 3);
  // The queue finds out that none of the others can expire.
  pass_seconds(10);
  const uint64_t postponed = figure(Figure::retries_postponed);
  pass_seconds(5);
  EXPECT_EQ(figure(Figure::retries_postponed), postponed);
}

TEST_F(LongWaits, Rule41_TriesOfAHeldLetterWriteNothing) {
  settings_.dead_letter_at_least_once = true;
  dead_letter_to("dead");
  declare();
  letters_->answer = DeadLetterResult::refused;
  for (int i = 0; i < 100; ++i) {
    publish({"a"});
    settle(Outcome::drop, {*get()});
  }
  pass_seconds(2);
  const uint64_t before = figure(Figure::disk_bytes);
  for (int i = 0; i < 10; ++i) advance(10'000);
  EXPECT_GT(letters_->letters.size(), 1000u);
  EXPECT_EQ(entries_in_memory(), 0);  // of the due indexes, which would spill to the disk
  EXPECT_EQ(figure(Figure::disk_bytes), before);
}

TEST_F(LongWaits, Rule26_ReturnsLeaveNoEntriesBehindAndStillExpire) {
  retry_queue(10, 1, 1000);
  settings_.message_ttl_ms = 100'000;
  dead_letter_to("dead");
  declare();
  on_shard([&] {
    for (int i = 0; i < 200; ++i) publish_here({.body = "m"});
  });
  for (int round = 0; round < 30; ++round) {
    consume(consumer(1));
    wait_until([&] { return sink_.deliveries.size() == 200; });
    on_shard([&] { queue_->cancel(ConsumerId(1), here(), ++token_); });
    settle(Outcome::reject_requeue, sink_.take());
    advance(10);
  }
  EXPECT_LT(entries_in_memory(), 1000);
  advance(100'000);
  EXPECT_EQ(letters_->letters.size(), 200u);
}

TEST_F(LongWaits, Rule26_DeliveredMessagesLeaveNoEntriesBehindAndTheOthersStillExpire) {
  dead_letter_to("dead");
  declare();
  on_shard([&] {
    for (int i = 0; i < 5002; ++i)
      publish_here({.body = std::to_string(i), .expiration = i % 5000 == 0 ? "9000" : "1000"});
  });
  consume(consumer(1, 5000));
  wait_until([&] { return sink_.deliveries.size() == 5000; });
  on_shard([&] { queue_->cancel(ConsumerId(1), here(), ++token_); });
  settle(Outcome::ack, sink_.take());
  turns();
  EXPECT_LT(entries_in_memory(), 500);
  advance(1000);
  ASSERT_EQ(letters_->letters.size(), 1u);
  EXPECT_EQ(letters_->letters[0].body, "5001");
}

}  // namespace
}  // namespace tarry::test
