// What a queue keeps while it sleeps. Most other tests pass through sleeps without saying so.
#include <gtest/gtest.h>

#include "queue/actor_handle.h"
#include "support/queue_world.h"

namespace tarry::test {
namespace {

class Sleep : public QueueWorld {
 protected:
  bool asleep() { return static_cast<ActorHandle&>(*queue_).actor().asleep(); }
  void apply_settings(uint32_t revision) {
    settings_.revision = revision;
    on_shard([&] { queue_->apply(settings_); });
  }
};

TEST_F(Sleep, MessagesAndCountersSurviveIt) {
  declare();
  EXPECT_TRUE(asleep());
  publish({"a"});
  publish({.body = "b", .persistent = false});
  ASSERT_TRUE(asleep());
  const auto got = get();
  ASSERT_TRUE(got);
  EXPECT_EQ(got->body, "a");
  EXPECT_FALSE(asleep());
  EXPECT_EQ(figure(Figure::persistent), 1u);
  settle(Outcome::ack, {*got});
  EXPECT_TRUE(asleep());
  EXPECT_EQ(get_body(), "b");
  EXPECT_EQ(figure(Figure::published), 2u);
  EXPECT_EQ(figure(Figure::got), 2u);
}

TEST_F(Sleep, SettingsKeepTheirRevision) {
  declare();
  settings_.max_length = 2;
  apply_settings(5);
  ASSERT_TRUE(asleep());
  settings_.max_length = 1;
  apply_settings(4);
  publish({"a", "b", "c"});
  EXPECT_EQ(ready(), 2u);
}

TEST_F(Sleep, ALaterExpiryCountsFromTheLastUse) {
  declare();
  advance(900);
  ASSERT_TRUE(asleep());
  settings_.expires_ms = 1000;
  apply_settings(1);
  advance(90);
  EXPECT_FALSE(queue_->gone());
  advance(20);
  EXPECT_TRUE(queue_->gone());
}

TEST_F(Sleep, AnExpirationIsFoundBehindAMessageThatSlept) {
  declare();
  publish({"a"});
  ASSERT_TRUE(asleep());
  publish({.body = "b", .expiration = "10"});
  advance(20);
  EXPECT_EQ(ready(), 1u);
}

TEST_F(Sleep, ARecoveredQueueStillGetsItsFirstTurn) {
  declare();
  publish({"a", "b"});
  settings_.max_length = 1;
  restart();
  EXPECT_EQ(ready(), 1u);
  EXPECT_EQ(get_body(), "b");
}

TEST_F(Sleep, ABusyQueueStaysAwakeUntilItIsQuiet) {
  declare();
  for (int i = 0; i < 20; ++i) publish({"a"});
  EXPECT_FALSE(asleep());
  advance(1100);
  EXPECT_TRUE(asleep());
  EXPECT_EQ(ready(), 20u);
}

}  // namespace
}  // namespace tarry::test
