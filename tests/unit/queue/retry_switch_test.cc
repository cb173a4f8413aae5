// Retries that are turned on and off while the queue is in use (retry-spec 44 and 45).
#include <gtest/gtest.h>

#include "support/queue_world.h"

namespace tarry::test {
namespace {

class RetrySwitch : public QueueWorld {
 protected:
  void turn_on() {
    retry_queue(100);
    ++settings_.revision;
    on_shard([&] { queue_->apply(settings_); });
  }
  Got take() {
    const auto got = get();
    EXPECT_TRUE(got);
    return got ? *got : Got();
  }
};

TEST_F(RetrySwitch, Rule44_ACounterFromBeforeIsNotShownUntilItIsDurable) {
  declare();
  publish({"a"});
  settle(Outcome::nack_requeue, {take()});
  retry_queue(100);
  on_shard([&] {
    queue_->apply(settings_);
    sink_.after_deliver = [this, stored = queues_->store().ticket()](ConsumerId) {
      EXPECT_TRUE(queues_->store().passed(stored));
    };
    queue_->consume(consumer(1), ++token_);
  });
  ASSERT_EQ(sink_.deliveries.size(), 1u);
  EXPECT_EQ(sink_.deliveries[0].counter, 1u);
  crash();
  EXPECT_EQ(take().counter, 1u);
}

TEST_F(RetrySwitch, Rule44_TheCounterOfADeliveryThatIsPutBackLaterIsStoredToo) {
  declare();
  publish({"a"});
  settle(Outcome::nack_requeue, {take()});
  settle(Outcome::nack_requeue, {take()});
  const Got out = take();
  turn_on();
  settle(Outcome::not_delivered, {out});
  EXPECT_EQ(take().counter, 2u);
  crash();
  EXPECT_EQ(take().counter, 2u);
}

TEST_F(RetrySwitch, Rule44_SettingsThatArriveAfterNewerOnesAreIgnored) {
  declare();
  const QueueSettings older = settings_;
  turn_on();
  on_shard([&] { queue_->apply(older); });
  publish({"a"});
  settle(Outcome::nack_requeue, {take()});
  EXPECT_EQ(delayed(), 1u);
}

TEST_F(RetrySwitch, Rule45_ARejectionThatWaitsForARecordKeepsItsDelay) {
  settings_.message_ttl_ms = 1'000'000;  // A rejection then needs the record.
  retry_queue(100);
  declare();
  constexpr int kMessages = 40;  // so many that the first record leaves the memory again
  for (int i = 0; i < kMessages; ++i) publish({.body = std::string(100'000, 'm')});
  restart();
  const SettleRun first = take().run();
  for (int i = 1; i < kMessages; ++i) settle(Outcome::ack, {take()});
  files_.cold = true;
  QueueSettings off;
  off.message_ttl_ms = settings_.message_ttl_ms;
  on_shard([&] {
    queue_->settle(Outcome::nack_requeue, std::span(&first, 1));
    queue_->apply(off);
  });
  advance(99);
  EXPECT_EQ(delayed(), 1u);
  advance(1);
  EXPECT_EQ(ready(), 1u);
}

}  // namespace
}  // namespace tarry::test
