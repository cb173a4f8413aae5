// A queue's confirms say when its consumers are only a little behind.
#include <gtest/gtest.h>

#include "support/queue_world.h"

namespace tarry::test {
namespace {

class PublisherAhead : public QueueWorld {
 protected:
  PublisherAhead() { declare(); }

  /// Returns the flag of the last confirm.
  bool round(int64_t ms, size_t acks, int publishes) {
    clock_.advance_ms(ms);
    on_shard([&] {
      for (; acks > 0 && acked_ < sink_.deliveries.size(); --acks) {
        const SettleRun run = sink_.deliveries[acked_++].run();
        queue_->settle(Outcome::ack, std::span(&run, 1));
      }
      while (publishes-- > 0) publish_here({.body = "x", .publish_number = ++sent_});
    });
    return sink_.confirms.back().ahead;
  }
  void keep_up() {
    consume(1, 10);
    for (int i = 0; i < 12; ++i) ASSERT_FALSE(round(10, 10, 10));
  }

  uint64_t sent_ = 0;
  size_t acked_ = 0;
};

TEST_F(PublisherAhead, WhileQuickConsumersCanCatchUp) {
  keep_up();
  EXPECT_FALSE(round(10, 10, 30));  // They would run dry during a delay.
  EXPECT_TRUE(round(10, 10, 20));
  EXPECT_TRUE(round(10, 10, 100));
  EXPECT_FALSE(round(10, 10, 2000));  // This is a burst.
}

TEST_F(PublisherAhead, NotForLongOfConsumersThatStandStill) {
  keep_up();
  EXPECT_TRUE(round(10, 0, 40));
  round(100, 0, 1);
  EXPECT_FALSE(round(100, 0, 1));
}

TEST_F(PublisherAhead, NeverOfSlowOrAbsentConsumers) {
  for (int i = 0; i < 3; ++i) EXPECT_FALSE(round(100, 0, 10));
  consume(1, 1);
  for (int i = 0; i < 5; ++i) EXPECT_FALSE(round(100, 1, 2));
}

}  // namespace
}  // namespace tarry::test
