#include "session/publish/queue_spread.h"

#include <gtest/gtest.h>

namespace tarry {
namespace {

/// Publishes a message to each of 50 queues, and a copy of each to the queue `all` if there is one.
uint64_t width_of_fifty_queues(QueueId all) {
  QueueSpread spread;
  for (uint64_t id = 1; id <= 50; ++id) {
    spread.count_message(500);
    spread.count_copy(QueueId(id), 500);
    if (all != QueueId{}) spread.count_copy(all, 500);
  }
  return spread.width();
}

TEST(QueueSpreadTest, TheBusiestQueueDecidesTheWidth) {
  EXPECT_EQ(QueueSpread().width(), 1u);
  EXPECT_GE(width_of_fifty_queues({}), 4u);
  EXPECT_EQ(width_of_fifty_queues(QueueId(99)), 1u);
}

TEST(QueueSpreadTest, EachOfManyQueuesIsReachedFirstOnlyOnce) {
  QueueSpread spread;
  for (const bool first : {true, false}) {
    for (uint64_t id = 1; id <= 256; ++id)
      EXPECT_EQ(spread.first_reaches(QueueId(id)), first) << id;
  }
}

}  // namespace
}  // namespace tarry
