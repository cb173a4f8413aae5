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

TEST_F(RetrySwitch, Rule44_EarlierRequeuesDoNotCount) {
  declare();
  publish({"a"});
  for (int i = 0; i < 30; ++i) settle(Outcome::nack_requeue, {take()});
  turn_on();
  settle(Outcome::not_delivered, {take()});
  const Got first = take();
  EXPECT_EQ(first.counter, 0u);
  EXPECT_TRUE(first.redelivered);
  crash();
  settle(Outcome::nack_requeue, {take()});
  advance(100);
  EXPECT_EQ(take().counter, 1u);
}

TEST_F(RetrySwitch, Rule44_NorDoThoseOfADeliveryThatIsOut) {
  declare();
  publish({"a"});
  publish({"b"});
  for (int i = 0; i < 30; ++i) settle(Outcome::nack_requeue, {take(), take()});
  const Got failing = take(), undone = take();
  turn_on();
  settle(Outcome::nack_requeue, {failing});
  settle(Outcome::not_delivered, {undone});
  EXPECT_EQ(take().counter, 0u);
  advance(100);
  EXPECT_EQ(take().counter, 1u);
}

TEST_F(RetrySwitch, Rule44_WhatHasCountedUnderAnEarlierLimitStays) {
  retry_queue(100);
  declare();
  publish({"a"});
  settle(Outcome::nack_requeue, {take()});
  advance(100);
  on_shard([&] { queue_->apply({}); });
  for (int i = 0; i < 5; ++i) settle(Outcome::nack_requeue, {take()});
  turn_on();
  EXPECT_EQ(take().counter, 1u);
  crash();
  EXPECT_EQ(take().counter, 1u);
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
