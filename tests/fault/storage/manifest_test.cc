// A node's start has to show each loss on its disk, as damage or as an earlier stamp, and must not
// take a crash for one.

#include "fault/storage/cluster_world.h"

namespace tarry {
namespace {

using Survives = FaultyFileSystem::Survives;

/// Leaves segments in files and in the journal, and removes some of them.
void keep_busy(ClusterWorld& world) {
  for (uint32_t round = 0; round < 6; ++round) {
    world.publish(round % 2 == 0 ? 24 : 3);
    world.commit();
    for (uint32_t n = 0; n < round * 4; ++n) world.leader().settle(world.leader().deliver());
    world.commit();
  }
}

Replica::Status status_after_start(FaultyFileSystem& disk) {
  TestFollower node(disk, "node");
  StoreOptions options;
  options.data_dir = "/d";
  options.journal = kTinyJournal;
  const auto opened = ReplicaStore::open(options, disk, node.clock, true);
  return opened ? (*opened)->status() : Replica::Status{.damaged = true, .trouble = {}};
}

TEST(Manifest, ACrashIsNoLossAndKeepsTheStampOfWhatHasPassed) {
  for (const size_t node : {0, 1}) {
    ClusterWorld world;
    std::vector<std::pair<std::unique_ptr<FaultyFileSystem>, uint64_t>> disks;
    world.commit();
    world.files[node].clone_before_each_call(
        [&](auto disk) { disks.emplace_back(std::move(disk), world.source().passed()); });
    keep_busy(world);
    world.publish(40);
    world.commit();
    EXPECT_THAT(world.paths(node, ".seg"), testing::Not(testing::IsEmpty()));
    world.leader().log().destroy();
    world.leader().store().remove_queue_directory(QueueId{1}, [] {});
    world.run();
    world.run();
    EXPECT_THAT(world.paths(node, ".seg"), testing::IsEmpty());
    world.files[node].clone_before_each_call({});
    for (size_t call = 0; call < disks.size() && !HasFailure(); ++call) {
      // The leader may have a position acknowledged before its own sync, but confirms only then.
      const uint64_t confirmed = node == 0 ? 1 : disks[call].second;
      for (const Survives how :
           {Survives::everything, Survives::nothing, Survives::first_writes, Survives::old_names}) {
        const auto disk = disks[call].first->clone();
        disk->reboot(how, 1);
        for (int start = 0; start < 2; ++start) {  // The first one tidies up.
          const Replica::Status status = status_after_start(*disk);
          EXPECT_FALSE(status.damaged) << "node " << node << ", call " << call;
          EXPECT_GE(status.stamp, (Stamp{1, confirmed})) << "node " << node << ", call " << call;
        }
      }
    }
  }
}

TEST(Manifest, Row48_EveryLostEndAndEveryLostFileShows) {
  ClusterWorld world;
  keep_busy(world);
  const Stamp confirmed{1, world.source().passed()};
  for (const size_t node : {0, 1}) {
    const auto crashed = world.files[node].clone();
    crashed->reboot(Survives::nothing, 1);
    EXPECT_EQ(status_after_start(*crashed->clone()).stamp, confirmed);
    size_t noticed = 0;
    for (const std::string& path : crashed->all_files()) {
      const uint64_t size = crashed->status(path)->size_bytes;
      for (uint64_t end = 0; end < size && !HasFailure(); end += 1 + size / 40) {
        SCOPED_TRACE(testing::Message() << "node " << node << ", " << path << " cut at " << end);
        const auto disk = crashed->clone();
        ASSERT_FALSE(end == 0 ? disk->unlink(path)
                              : (*disk->open(path, FileSystem::Open::write))->truncate(end));
        const Replica::Status status = status_after_start(*disk);
        if (status.damaged || status.stamp < confirmed)
          ++noticed;
        else
          world.expect_promises_kept(*disk, Survives::everything);
      }
    }
    EXPECT_GT(noticed, 40u);
  }
}

TEST(Manifest, AFollowerThatIsToldToKeepsWhatTheLeaderLacks) {
  ClusterWorld world;
  keep_busy(world);
  const auto snapshot = world.files[1].clone();
  world.publish(8);
  world.write_locally();
  world.run();
  world.cut_power(0, Survives::nothing);
  world.cut_power(1, Survives::nothing);
  snapshot->copy_to(world.files[1]);
  world.lead(1);
  world.rejoin(0);
  world.follower(2).connect(world.source(), 2, true);
  world.expect_equal_stores();
  EXPECT_THAT(world.paths(0, "set-aside"), testing::IsEmpty());
  EXPECT_THAT(world.paths(2, "set-aside/originals"), testing::Not(testing::IsEmpty()));
}

}  // namespace
}  // namespace tarry
