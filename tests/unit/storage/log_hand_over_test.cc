// Tests when a busy log gives its records to the barrier.
#include <gtest/gtest.h>

#include "unit/storage/log_fixture.h"

namespace tarry {
namespace {

class HandOverDuringASync : public LogTest {
 protected:
  static constexpr int kRecords = 40;

  void SetUp() override {
    options_.tail_memory_bytes = 8u << 20;  // An eighth of it counts as a backlog.
    open();
    append("first");
    deliver();
    store_shard_->when_durable([] {});
    turn();  // The barrier has this commit, but runs no round yet.
  }
  static std::string body(int number) { return std::to_string(number) + std::string(65536, 'x'); }
  uint64_t handed_bytes() { return store_->impl().unsynced_bytes; }
};

TEST_F(HandOverDuringASync, RecordsThatConsumersTakeWaitAndOnlyTheUnsettledOnesAreStored) {
  const uint64_t before = handed_bytes();
  for (int i = 0; i < kRecords; ++i) {
    append(body(i));
    const Position position = deliver();
    turn();
    if (i % 20 != 7) settle(position);
  }
  EXPECT_EQ(handed_bytes(), before);
  commit();
  kill_and_reopen();
  EXPECT_TRUE(drain() == (std::vector<std::string>{"first", body(7), body(27)}));
}

TEST_F(HandOverDuringASync, ABacklogDoesNotWait) {
  for (int i = 0; i < kRecords; ++i) {
    append(body(i));
    turn();
  }
  EXPECT_GE(handed_bytes(), uint64_t{2} << 20);
}

}  // namespace
}  // namespace tarry
