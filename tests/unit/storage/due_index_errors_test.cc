// A due index whose table or cold entries cannot be read or written for a while.
#include "unit/storage/due_index_world.h"

namespace tarry {
namespace {

class DueIndexErrors : public testing::Test {
 protected:
  static constexpr uint32_t kCount = 500;
  void add_all() {
    for (uint32_t id = 0; id < kCount; ++id)
      world_.index->add(entry(world_.now() + 60'000 + id, id));
  }
  /// Asks for due entries every 10 ms, as a busy queue does, and returns how many it got.
  size_t poll_for(int64_t ms) {
    size_t taken = 0;
    for (; ms > 0; ms -= 10) {
      world_.advance(10);
      taken += take(world_).size();
      world_.settle();
    }
    return taken;
  }
  std::vector<DueFound> scan(size_t count) {
    std::vector<DueFound> result;
    world_.index->scan({}, 0, count,
                       [&](std::vector<DueFound> found, bool whole) {
                         EXPECT_TRUE(whole);
                         result = std::move(found);
                       },
                       {});
    world_.settle();
    return result;
  }
  ReadAlarm alarm_;
  DueIndexWorld world_{64, nullptr, &alarm_};
};

TEST_F(DueIndexErrors, AFailedReadRaisesTheAlarmAndIsRepeatedWithGrowingPauses) {
  add_all();
  world_.settle();
  world_.fake->refuse_percent = 100;
  world_.advance(60'000);
  const size_t early = poll_for(10'000);
  EXPECT_LE(world_.fake->reads, 9u);
  EXPECT_EQ(alarm_.text(), "the table refuses");
  world_.fake->refuse_percent = 0;
  EXPECT_EQ(early + poll_for(6000), kCount);
  EXPECT_EQ(alarm_.text(), "");
}

TEST_F(DueIndexErrors, TheAlarmEndsWithTheIndex) {
  add_all();
  world_.settle();
  world_.fake->refuse_percent = 100;
  poll_for(61'000);
  ASSERT_NE(alarm_.text(), "");
  world_.index.reset();
  EXPECT_EQ(alarm_.text(), "");
}

TEST_F(DueIndexErrors, RefusedEntriesLeaveMemoryOnceTheTableTakesThem) {
  world_.fake->refuse_percent = 100;
  add_all();
  poll_for(1000);
  EXPECT_EQ(world_.core().in_memory(), kCount);
  world_.fake->refuse_percent = 0;
  poll_for(6000);
  EXPECT_LE(world_.core().in_memory(), 64);
  EXPECT_EQ(poll_for(60'000), kCount);
}

TEST_F(DueIndexErrors, AScanSeesEntriesThatAreOnTheirWayBackFromTheTable) {
  world_.fake->refuse_percent = 100;
  add_all();
  while (world_.run_work()) {
  }
  world_.fake->refuse_percent = 0;
  EXPECT_EQ(scan(kCount).size(), kCount);
}

TEST_F(DueIndexErrors, AFailedRemovalDoesNotShortenTheNextScan) {
  add_all();
  world_.settle();
  auto found = scan(200);
  world_.fake->refuse_percent = 100;
  world_.index->erase(found);
  world_.settle();
  world_.fake->refuse_percent = 0;
  EXPECT_EQ(scan(200).size(), 200u);
}

}  // namespace
}  // namespace tarry
