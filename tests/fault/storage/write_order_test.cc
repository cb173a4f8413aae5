// Rules about the order of writes and syncs whose breach a count of the messages does not show.
#include "fault/storage/cluster_world.h"
#include "fault/storage/journal_world.h"

namespace tarry {
namespace {

class WriteOrder : public testing::Test {
 protected:
  using Survives = FaultyFileSystem::Survives;

  WriteOrder() { (void)set_log_level("off"); }
  /// Runs `work`, and checks what a start finds after a crash before each call and at the end.
  void check_throughout(Survives how, const std::function<void()>& work, const Check& check) {
    std::vector<std::unique_ptr<FaultyFileSystem>> disks;
    fs.clone_before_each_call([&](auto disk) { disks.push_back(std::move(disk)); });
    work();
    fs.clone_before_each_call({});
    disks.push_back(fs.clone());
    for (const auto& disk : disks) {
      disk->reboot(how, 1);
      Reopened after(*disk, world);
      ASSERT_TRUE(after.start());
      check(after);
    }
  }

  FaultyFileSystem fs;
  StorageWorld world{fs};
};

TEST_F(WriteOrder, AKillKeepsNoLargeWriteWithoutTheSmallOneBeforeIt) {
  world.journal = kTinyJournal;
  ASSERT_TRUE(world.start() && world.append(1, 0));
  world.shard_store().when_durable([] {});
  world.body_bytes = 1000;
  ASSERT_TRUE(world.append(2, 1));
  check_throughout(
      Survives::everything, [&] { ASSERT_TRUE(world.commit()); },
      [](StorageWorld& after) {
        EXPECT_GE(after.log(0).fresh_count(), after.log(1).fresh_count());
      });
}

TEST_F(WriteOrder, APowerCutLeavesNoHoleWithoutItsSkipRecord) {
  world.body_bytes = 3000;
  world.segment_bytes = 100'000;
  ASSERT_TRUE(world.start());
  for (uint32_t id = 1; id <= 40; ++id) ASSERT_TRUE(world.append(id) && world.commit());
  for (uint32_t id = 1; id <= 40; ++id) {
    const StorageWorld::Out out = world.deliver();
    if (id != 1 && id != 30) world.settle(out);
  }
  ASSERT_TRUE(world.commit());
  const auto compact = [&] {
    for (int i = 0; i < 4; ++i) world.pass_time(250);
  };
  check_throughout(Survives::last_writes, compact, [](StorageWorld& after) {
    after.check();
    // A queue passes over settled records, but a follower verifies them.
    const auto intact = [](const std::string& line) {
      EXPECT_EQ(line.find("DAMAGE"), std::string::npos) << line;
    };
    EXPECT_EQ(digest_segments(after.store().files(), "/d", intact), "");
  });
  EXPECT_GT(fs.bytes_punched(), 0u);
}

TEST_F(WriteOrder, AMoveStaysOpenIfItsCopyIsSettledFirst) {
  const Origin origin{QueueId{2}, 0, 7, 0};
  ASSERT_TRUE(world.start() && world.append(1, 0, &origin) && world.commit());
  world.settle(world.deliver());
  check_throughout(
      Survives::nothing, [&] { ASSERT_TRUE(world.commit()); },
      [&](StorageWorld& after) { EXPECT_TRUE(after.log().holds_move(origin)); });
}

TEST_F(WriteOrder, AMoveStaysClosedWhenItsAckLogIsRewritten) {
  const Origin closed{QueueId{2}, 0, 7, 0}, open{QueueId{2}, 0, 7, 1};
  ASSERT_TRUE(world.start() && world.append(1, 0, &closed) && world.append(2, 0, &open));
  world.store().impl().ack_slack_bytes = 256;
  world.log().close_move(closed);
  const StorageWorld::Out out = world.deliver();
  for (uint32_t n = 1; n <= 40; ++n) world.park(out, 5000, n);
  ASSERT_TRUE(world.commit());
  const auto rewrite = [&] {
    for (int i = 0; i < 4; ++i) world.pass_time(200);
  };
  check_throughout(Survives::nothing, rewrite, [&](StorageWorld& after) {
    EXPECT_FALSE(after.log().holds_move(closed));
    EXPECT_TRUE(after.log().holds_move(open));
  });
  EXPECT_LT(world.log().disk_bytes(), 1000u);
}

TEST_F(WriteOrder, AtLevelOsAFailedSyncOfAWriteBackDropsNothingThatWasConfirmed) {
  world.durability = Durability::os;
  world.journal = {.write_bytes = 400};
  ASSERT_TRUE(world.start());
  for (uint32_t id = 1; id <= 10; ++id) world.append(id);  // These go to the file.
  ASSERT_TRUE(world.commit() && world.append(11) && world.commit());
  int syncs = 0;
  fs.set_fault([&](const std::string& kind, const std::string& path) {
    const bool fails = kind == "sync" && path.ends_with(".seg") && ++syncs == 1;
    return fails ? make_error_code(boost::system::errc::io_error) : FileError{};
  });
  world.store().impl().barrier->request_write_back(journal_of(world).segments().at(0));
  for (int i = 0; i < 2; ++i) world.round();
  fs.set_fault({});
  EXPECT_GT(syncs, 0);
  world.stop();
  ASSERT_TRUE(world.start());
  world.check();
}

TEST_F(WriteOrder, AFollowerAcknowledgesNothingUnsyncedEvenIfNobodyWaitsYet) {
  ClusterWorld cluster;
  cluster.commit();
  cluster.publish(3);
  for (int i = 0; i < 3; ++i) cluster.leader().pass_time(25);
  cluster.run(0);
  cluster.commit();
  cluster.expect_promises_kept(cluster.files[2], Survives::nothing);
}

TEST_F(WriteOrder, AFollowersCutIsDurableBeforeItAcknowledges) {
  ClusterWorld cluster(kNoJournal);
  cluster.publish(3);
  cluster.commit();
  cluster.leader().settle(cluster.leader().deliver());
  cluster.write_locally();
  cluster.fail_over_to(1);
  cluster.commit();
  cluster.expect_promises_kept(cluster.files[0], Survives::nothing);
}

}  // namespace
}  // namespace tarry
