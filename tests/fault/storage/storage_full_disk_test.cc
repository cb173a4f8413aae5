// Message logs on a disk that is full or nearly full.
#include <algorithm>

#include "fault/storage/storage_world.h"

namespace tarry {
namespace {

class StorageFullDisk : public testing::Test {
 protected:
  void SetUp() override {
    (void)set_log_level("off");
    world_.body_bytes = 10'000;
    ASSERT_TRUE(world_.start());
  }
  Barrier& barrier() { return *world_.store().impl().barrier; }
  /// Makes the calls of one kind fail for paths with this ending.
  void deny_room(const std::string& call, const std::string& ending) {
    fs_.set_fault([=](const std::string& kind, const std::string& path) {
      return kind == call && path.ends_with(ending)
                 ? make_error_code(boost::system::errc::no_space_on_device)
                 : FileError();
    });
  }
  void store_messages(uint32_t count) {
    for (uint32_t i = 0; i < count; ++i) {
      ASSERT_TRUE(world_.append(++last_id_));
      ASSERT_TRUE(world_.commit());
    }
  }
  void kill() {
    const auto as_it_is = fs_.clone();
    world_.stop();
    as_it_is->copy_to(fs_);
    fs_.set_fault(nullptr);
  }
  void rest() {
    for (int i = 0; i < 10; ++i) world_.pass_time(200);
  }
  auto count_files(const std::string& ending) const {
    return std::ranges::count_if(fs_.all_files(),
                                 [&](const auto& path) { return path.ends_with(ending); });
  }

  FaultyFileSystem fs_;
  StorageWorld world_{fs_};
  uint32_t last_id_ = 0;
};

TEST_F(StorageFullDisk, FreeSpaceIsCheckedAfterEachMebibyteAndOnRequest) {
  const uint64_t margin = StoreOptions().disk_free_min_bytes;
  fs_.set_free_bytes(margin - 1);
  store_messages(110);
  EXPECT_TRUE(world_.store().disk_alarm());
  EXPECT_LT(barrier().alarm().backlog_bytes_max(), margin / 2);
  fs_.set_free_bytes(margin);
  barrier().check_free_space_soon();
  world_.round();
  EXPECT_FALSE(world_.store().disk_alarm());
}

TEST_F(StorageFullDisk, ASealThatFoundNoRoomIsMadeBeforeTheNextAppend) {
  store_messages(3);
  kill();
  deny_room("write", ".seg");
  ASSERT_TRUE(world_.start());
  world_.round();
  EXPECT_TRUE(world_.store().refuses_appends());
  fs_.set_fault(nullptr);
  barrier().each_second();
  store_messages(20);
  kill();
  ASSERT_TRUE(world_.start());
  EXPECT_EQ(world_.log().damaged_count(), 0U);
  world_.check();
}

TEST_F(StorageFullDisk, AnEmptySegmentGoesAlthoughItsAckLogCannotBeRenamed) {
  store_messages(2);
  world_.settle(world_.deliver());
  ASSERT_TRUE(world_.commit());
  deny_room("rename", "");
  world_.settle(world_.deliver());
  rest();
  EXPECT_EQ(count_files(".seg") + count_files(".ack"), 0);
}

TEST_F(StorageFullDisk, TheAckLogOfAnEmptySegmentGoesWhileOtherWritesFail) {
  store_messages(10);
  world_.settle(world_.deliver());
  ASSERT_TRUE(world_.commit());
  deny_room("write", "");
  for (int i = 0; i < 8; ++i) world_.settle(world_.deliver());
  rest();
  EXPECT_EQ(count_files(".seg"), 1);
  EXPECT_EQ(count_files(".gone"), 0);
}

TEST_F(StorageFullDisk, AnAlarmCompactsTheOpenSegmentOfAnIdleLog) {
  store_messages(5);
  world_.park(world_.deliver(), 5000, 1);
  for (int i = 0; i < 4; ++i) world_.settle(world_.deliver());
  rest();
  ASSERT_EQ(fs_.bytes_punched(), 0U);
  fs_.set_free_bytes(StoreOptions().disk_free_min_bytes - 1);
  barrier().each_second();
  rest();
  EXPECT_GT(fs_.bytes_punched(), 30'000U);
  store_messages(1);
  kill();
  ASSERT_TRUE(world_.start());
  world_.check();
}

TEST_F(StorageFullDisk, AKillBetweenTheHolesAndTheirEventsLosesNoLiveMessage) {
  store_messages(6);
  kill();
  ASSERT_TRUE(world_.start());
  const auto parked = world_.deliver();
  world_.park(parked, 5000, 1);
  world_.settle(world_.deliver());
  ASSERT_TRUE(world_.commit());
  deny_room("write", ".ack");
  world_.log().take_back(parked.position);
  world_.settle(parked);
  for (int i = 0; i < 3; ++i) world_.settle(world_.deliver());
  ASSERT_EQ(world_.deliver().id, 6U);
  rest();
  ASSERT_GT(fs_.bytes_punched(), 0U);
  kill();
  ASSERT_TRUE(world_.start());
  Fetched fetched;
  EXPECT_EQ(world_.read(parked.position, fetched), Fetch::none);
  EXPECT_EQ(world_.deliver().id, 6U);
  EXPECT_FALSE(world_.deliver().there);
}

}  // namespace
}  // namespace tarry
