// Messages that have come back to a group that is held (flow-spec 43).
#include <gtest/gtest.h>
#include <malloc.h>

#include "support/flow_world.h"
#include "tarrymq/runtime/process_memory.h"

namespace tarry::test {
namespace {

class HeldReturns : public FlowWorld {
 public:
  HeldReturns() {
    process_memory.sizes.due_retry_bytes = 256;
    use_groups();
  }
  ~HeldReturns() override { process_memory.sizes.due_retry_bytes = MemorySizes{}.due_retry_bytes; }

 protected:
  std::string deliver_all(Names names) {
    send(names);
    work(1);
    wait_until([&] { return ready() == 0; });
    cancel(1);
    return seen();
  }
  /// Leaves requeues and due retries of different sizes in a paused group.
  void hold_mixture() {
    retry_queue(1000);
    apply();
    deliver_all("a1 a22 a333 a4444 a55555");
    pause_group("a");
    recover("a1 a333 a55555");
    nack("a22 a4444");
    advance(1001);
    ASSERT_EQ(counts("a"), "5 0 0");
    ASSERT_EQ(figure(Figure::ready_bytes), 20u);
  }
};

TEST_F(HeldReturns, F43_DueRetriesOfAPausedGroupHoldUpNoOthers) {
  retry_queue(1000);
  apply();
  nack(deliver_all(many("a", 2500)));
  pause_group("a");
  advance(500);
  nack(deliver_all("b1"));
  advance(1001);
  for (int start = 0; start < 2; ++start) {
    if (start > 0) restart();
    wait_until([&] { return delayed() == 0 && figure(Figure::unsorted) == 0; });
    EXPECT_EQ(gets(), "b1/1");
    EXPECT_EQ(counts("a"), "2500 0 0");
  }
}

TEST_F(HeldReturns, F43_PlannedJobsBehindALimitHoldUpNoOthers) {
  flow_.group_limit = 1;
  settings_.jobs = std::make_shared<FlowSettings>(
      FlowSettings{.job_due_by = KeySource{KeySource::Kind::header, "at"}});
  apply();
  Message planned;
  planned.headers.set("at", FieldValue::timestamp(now() / 1000 + 5));
  send(many("a", 2500) + " b1", planned);
  EXPECT_EQ(delayed(), 2501u);
  advance(6000);
  wait_until([&] { return delayed() == 0; });
  EXPECT_EQ(gets(), "a0 b1");
}

TEST_F(HeldReturns, AQueueWithoutGroupsKeepsToTheBudget) {
  flow_ = {};
  retry_queue(1000);
  apply();
  nack(deliver_all(many("a", 100)));
  advance(1001);
  EXPECT_EQ(ready(), 16u);
  work(2);
  wait_until([&] { return sink_.deliveries.size() == 100; });
}

TEST_F(HeldReturns, F43_RequeuesTakeNextToNoMemory) {
  constexpr size_t kCount = 6000;
  apply();
  send(many("a", kCount));
  work(1);
  wait_until([&] { return sink_.deliveries.size() == kCount; });
  pause_group("a");
  const size_t before = mallinfo2().uordblks;
  settle(Outcome::channel_closed, sink_.deliveries);
  EXPECT_EQ(ready(), kCount);
  EXPECT_LT(mallinfo2().uordblks, before + kCount * 48);  // An unpacked run takes twice as much.
}

TEST_F(HeldReturns, TheyKeepOrderCountersAndBytes) {
  hold_mixture();
  pause_group("a", false);
  EXPECT_EQ(gets(3), "a22/1 a4444/1 a1/1");
  EXPECT_EQ(figure(Figure::ready_bytes), 10u);
  recover("a1");
  EXPECT_EQ(gets(), "a1/2 a333/1 a55555/1");
  EXPECT_EQ(figure(Figure::ready_bytes), 0u);
}

TEST_F(HeldReturns, TheyMixWithLaterOnesWhenGroupsAreTurnedOff) {
  hold_mixture();
  flow_ = {};
  apply();
  EXPECT_EQ(gets(3), "a22/1 a4444/1 a1/1");
  recover("a1 a4444");
  EXPECT_EQ(inspect(), "a1/2 a333/1 a4444/2 a55555/1");
}

TEST_F(HeldReturns, ALimitInBytesDropsNoMoreAndNoLessThanItMust) {
  hold_mixture();
  for (const uint64_t limit : {18, 14, 8, 5}) {
    settings_.max_length_bytes = limit;
    apply();
    EXPECT_EQ(figure(Figure::ready_bytes), limit);
  }
  EXPECT_EQ(dead(), "a1:maxlen a333:maxlen a55555:maxlen a22:maxlen");
}

TEST_F(HeldReturns, ARedriveTakesThemInTheOrderOfTheLog) {
  hold_mixture();
  send("a6");
  EXPECT_EQ(redrive(), 6u);
  std::string moved;
  for (const auto& letter : letters_->letters) append(moved, letter.body);
  EXPECT_EQ(moved, "a1 a22 a333 a4444 a55555 a6");
}

TEST_F(HeldReturns, APurgeOfTheirGroupLeavesTheBytesOfOthers) {
  hold_mixture();
  send("b1 b2");
  EXPECT_EQ(gets(), "b1 b2");
  nack("b1");
  recover("b2");
  advance(1001);
  EXPECT_EQ(purge_group("a"), 5u);
  EXPECT_EQ(figure(Figure::ready_bytes), 4u);
  EXPECT_EQ(purge(), 2u);
  EXPECT_EQ(gets(), "");
}

TEST_F(HeldReturns, ARaisedTtlFindsAllOfThem) {
  retry_queue(1000);
  settings_.message_ttl_ms = 2000;
  apply();
  deliver_all(many("a", 300) + " " + many("b", 300));
  nack(many("a", 300));
  recover(many("b", 300));
  advance(1001);
  settings_.message_ttl_ms = 5000;
  apply();
  EXPECT_EQ(ready(), 600u);
  advance(5000);
  wait_until([&] { return letters_->letters.size() == 600; });
}

TEST_F(HeldReturns, ALaterDeliveryLimitCountsFrom0) {
  apply();
  nack(deliver_all("a1 a2 a3"));
  nack(gets(1));
  settings_.delivery_limit = 5;
  apply();
  EXPECT_EQ(gets(), "a1/0 a2/0 a3/0");
  crash_after_a_second();
  EXPECT_EQ(gets(), "a1/0 a2/0 a3/0");
}

}  // namespace
}  // namespace tarry::test
