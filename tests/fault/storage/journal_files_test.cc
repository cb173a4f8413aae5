// Checks that a start notices missing journal files, and what happens to the largest numbers.
#include <gmock/gmock.h>

#include "fault/storage/cluster_world.h"
#include "fault/storage/journal_world.h"
#include "storage/files/file_calls.h"
#include "storage/offline/journal_snapshot.h"
#include "storage/replication/loss_mark.h"
#include "storage/replication/replica.h"

namespace tarry {
namespace {

using testing::HasSubstr;

class JournalFiles : public testing::Test {
 protected:
  JournalFiles() {
    (void)set_log_level("off");
    world.journal = kTinyJournal;
    world.segment_bytes = 900;
  }

  void publish(uint32_t count) {
    for (; count > 0; --count) ASSERT_TRUE(world.append(++last_id) && world.commit());
  }
  std::unique_ptr<FaultyFileSystem> after(FaultyFileSystem::Survives crash) {
    auto disk = fs.clone();
    disk->reboot(crash, 0);
    return disk;
  }
  static bool refuses_without(const std::string& path, const FaultyFileSystem& whole) {
    const auto disk = whole.clone();
    EXPECT_EQ(disk->unlink(path), FileError{});
    return open_manual_store({.data_dir = "/d"}, *disk).error() == StoreError::damaged;
  }
  static void expect_each_file_needed(const FaultyFileSystem& disk) {
    for (const std::string& path : files_ending_with(disk, ".jnl"))
      EXPECT_TRUE(refuses_without(path, disk)) << path;
  }

  FaultyFileSystem fs;
  StorageWorld world{fs};
  uint32_t last_id = 0;
};

TEST_F(JournalFiles, EachOneIsNeededFromItsFirstConfirmOn) {
  for (const Durability durability : {Durability::fsync, Durability::os}) {
    world.durability = durability;
    ASSERT_TRUE(world.start());
    for (int i = 0; i < 20; ++i) {
      publish(1);
      // The cleaner may have begun a file in which nothing is committed yet.
      ASSERT_FALSE(world.store().impl().barrier->journal().commit());
      expect_each_file_needed(*after(FaultyFileSystem::Survives::everything));
      if (durability == Durability::fsync)
        expect_each_file_needed(*after(FaultyFileSystem::Survives::nothing));
    }
    world.stop();
    expect_each_file_needed(fs);
  }
}

TEST_F(JournalFiles, ALastHeadThatWasTornByOneByteIsNoDamageAfterACleanStop) {
  const JournalFileName name{1, 1};
  const std::string path = "/d/journal/" + name.text();
  std::vector<std::byte> head(kJournalHeadBytes);
  encode_journal_head(head.data(), {.kind = JournalKind::in_file,
                                    .segment = {.queue_id = 1},
                                    .offset = 7,
                                    .payload_checksum = journal_payload_checksum({})});
  seal_journal_head(head.data(), name.seed, 0);
  head[kJournalHeadBytes - sizeof(uint32_t)] = std::byte{0};  // the only byte of the offset
  ASSERT_FALSE(fs.make_directory("/d") || fs.make_directory("/d/journal"));
  ASSERT_FALSE(write_at(**fs.open(path, FileSystem::Open::create), head, 0));
  ASSERT_FALSE(Inventory::write_held(fs, "/d", {}, {{name.text(), head.size()}}));

  const JournalSnapshot torn(fs, "/d");
  EXPECT_THAT(torn.damage(), testing::IsEmpty());
  EXPECT_EQ(torn.index().end().offset, head.size());
  fs.flip_byte(path, 0);
  EXPECT_THAT(JournalSnapshot(fs, "/d").damage(), testing::SizeIs(1));
}

TEST_F(JournalFiles, ARunThatWritesNothingStillProtectsThem) {
  ASSERT_TRUE(world.start());
  publish(8);
  world.stop();
  const auto store = open_manual_store({.data_dir = "/d"}, fs);
  ASSERT_TRUE(store);
  expect_each_file_needed(*after(FaultyFileSystem::Survives::nothing));
}

TEST_F(JournalFiles, ALossIsAcceptedAndReportedOnce) {
  world.journal.kept_bytes = 100'000;
  ASSERT_TRUE(world.start());
  publish(20);
  for (const std::string& path : files_ending_with(fs, ".jnl")) {
    const auto disk = after(FaultyFileSystem::Survives::everything);
    ASSERT_EQ(disk->unlink(path), FileError{});
    EXPECT_THAT(JournalSnapshot(*disk, "/d").damage(), testing::ElementsAre(HasSubstr(path)));
    for (const bool accepts : {true, false}) {
      const auto store =
          open_manual_store({.data_dir = "/d", .accept_journal_loss = accepts}, *disk);
      ASSERT_TRUE(store);
      EXPECT_EQ((*store)->impl().journal_damage, accepts ? 1U : 0U);
      disk->crash_at(1);
      disk->reboot(FaultyFileSystem::Survives::nothing, 0);
    }
  }
}

TEST_F(JournalFiles, AnEmptiedOneIsReported) {
  ASSERT_TRUE(world.start());
  publish(1);
  const auto disk = after(FaultyFileSystem::Survives::everything);
  const std::string path = files_ending_with(fs, ".jnl").at(0);
  ASSERT_EQ((*disk->open(path, FileSystem::Open::write))->truncate(0), FileError{});
  EXPECT_THAT(JournalSnapshot(*disk, "/d").damage(), testing::ElementsAre(HasSubstr(path)));
}

TEST_F(JournalFiles, TheyAreRetiredWhileTheInventoryCannotBeWritten) {
  ASSERT_TRUE(world.start());
  publish(8);
  const std::string oldest = files_ending_with(fs, ".jnl").at(0);
  fs.set_fault([](const std::string& kind, const std::string& path) {
    const bool needs_a_block = kind == "write" && path.starts_with("/d/inventory");
    return needs_a_block ? make_error_code(boost::system::errc::no_space_on_device) : FileError{};
  });
  while (fs.exists(oldest) && last_id < 100) publish(1);
  EXPECT_FALSE(fs.exists(oldest));
  const auto disk = after(FaultyFileSystem::Survives::nothing);
  Reopened reopened(*disk, world);
  ASSERT_TRUE(reopened.start());
  reopened.check();

  fs.set_fault({});
  world.store().impl().barrier->each_second();
  expect_each_file_needed(*after(FaultyFileSystem::Survives::nothing));
}

TEST_F(JournalFiles, TheirNumbersBeginAgainAfterTheLargest) {
  const JournalFileName first{UINT32_MAX - 2, 1};
  ASSERT_EQ(fs.make_directory("/d"), FileError{});
  ASSERT_EQ(fs.make_directory("/d/journal"), FileError{});
  ASSERT_TRUE(fs.open("/d/journal/" + first.text(), FileSystem::Open::create));
  ASSERT_TRUE(world.start());
  RandomTraffic traffic(world, 7);
  for (int step = 0; step < 60 && !HasFailure(); ++step) {
    ASSERT_TRUE(traffic.step());
    const auto disk = after(FaultyFileSystem::Survives::nothing);
    Reopened reopened(*disk, world);
    ASSERT_TRUE(reopened.start());
    EXPECT_EQ(reopened.store().impl().journal_damage, 0U);
    reopened.check();
  }
  EXPECT_LT(journal_of(world).files().front()->name().sequence, 1000U);
}

// Releases without compaction wrote such records when an ack log passed 4 GiB.
TEST_F(JournalFiles, AStartSkipsEventsWhoseOffsetsHaveWrapped) {
  world.journal.kept_bytes = 100'000;
  ASSERT_TRUE(world.start());
  publish(2);
  world.store().impl().barrier->repair_in_journal({[](Journal& journal) {
    const SegmentKey key = journal.index().segments_in_oldest_file().at(0);
    const ByteSpan payload = as_bytes("the bytes of an event");
    for (const uint32_t offset : {UINT32_MAX - 10, 10U}) {
      journal.append({.segment = key,
                      .incarnation = journal.index().summary(key)->incarnation,
                      .offset = offset,
                      .ack_log = true},
                     {&payload, 1});
    }
  }});
  publish(1);
  const auto disk = after(FaultyFileSystem::Survives::nothing);
  Reopened reopened(*disk, world);
  ASSERT_TRUE(reopened.start());
  reopened.check();
}

TEST_F(JournalFiles, AStartIgnoresTheRecordsThatOnlyOlderReleasesWrite) {
  world.journal.kept_bytes = 100'000;
  ASSERT_TRUE(world.start());
  publish(2);
  world.store().impl().barrier->repair_in_journal({[](Journal& journal) {
    const SegmentKey key = journal.index().segments().at(0);
    const ByteSpan count = as_bytes("size"), batch = as_bytes("a batch of definitions");
    journal.append({.kind = JournalKind{2},
                    .segment = key,
                    .incarnation = journal.index().summary(key)->incarnation,
                    .offset = kFileHeaderBytes},
                   {&count, 1});
    journal.append({.kind = JournalKind{6}}, {&batch, 1});
  }});
  publish(1);
  const auto disk = after(FaultyFileSystem::Survives::nothing);
  std::string bytes;
  for (const std::string& path : files_ending_with(*disk, ".jnl"))
    bytes += as_text(*read_whole_file(*disk, path));
  EXPECT_THAT(bytes, testing::AllOf(HasSubstr("size"), HasSubstr("a batch of definitions")));
  Reopened reopened(*disk, world);
  ASSERT_TRUE(reopened.start());
  EXPECT_EQ(reopened.store().impl().journal_damage, 0U);
  reopened.check();
}

TEST_F(JournalFiles, ALogRefusesMessagesWhenItsSegmentNumbersRunOut) {
  world.on_opened = [](Store& store) { store.impl().segment_floor = UINT32_MAX - 2; };
  ASSERT_TRUE(world.start());
  while (last_id < 100 && world.append(++last_id)) ASSERT_TRUE(world.commit());
  EXPECT_LT(last_id, 100U);
  world.stop();
  world.on_opened = [](Store&) {};
  ASSERT_TRUE(world.start());
  EXPECT_FALSE(world.append(last_id));
  world.check();
}

TEST(JournalFilesOfAFollower, ALossMakesItsDataUnusableUnlessItIsAccepted) {
  ClusterWorld world(JournalSizes{});
  world.publish(3);
  world.commit();
  world.cut_power(1, ClusterWorld::Survives::everything);
  const std::string path = world.paths(1, ".jnl").at(0);
  ASSERT_EQ(world.files[1].unlink(path), FileError{});
  const auto open = [&](bool accepts) {
    return ReplicaStore::open({.data_dir = "/d", .accept_journal_loss = accepts}, world.files[1],
                              world.clock, true);
  };
  const auto refused = open(false);
  ASSERT_FALSE(refused);
  EXPECT_EQ(refused.error().code, StoreError::damaged);
  EXPECT_THAT(refused.error().text, HasSubstr(path));

  ASSERT_TRUE(open(true));
  EXPECT_TRUE(has_loss_mark(world.files[1], "/d"));
  world.rejoin(1);
  world.expect_equal_stores();
  EXPECT_FALSE(has_loss_mark(world.files[1], "/d"));
}

TEST(ComparisonNumbers, TheyBeginAgainAfterTheLargest) {
  ClusterWorld world;
  static_cast<ReplicaStore&>(*world.follower(1).replica).set_comparison_for_test(UINT32_MAX - 2);
  for (int i = 0; i < 4; ++i) {
    world.follower(1).disconnect();
    world.publish(3);
    world.write_locally();
    world.rejoin(1);
    world.commit();
    world.expect_equal_stores();
  }
}

TEST(PartNumbers, TheLargestOneIsReadFromItsFileName) {
  const auto name = SegmentFileName::parse(LogStream::part_name("ffffffff", true, UINT32_MAX));
  ASSERT_TRUE(name && name->ack_log);
  EXPECT_EQ(name->number, UINT32_MAX);
  EXPECT_EQ(name->part, UINT32_MAX);
}

}  // namespace
}  // namespace tarry
