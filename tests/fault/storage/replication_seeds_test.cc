// A leader's store and two followers' under random work, crashes and failovers.
#include <cstdlib>
#include <random>

#include "fault/storage/cluster_world.h"
#include "storage/offline/journal_snapshot.h"
#include "storage/replication/loss_mark.h"

namespace tarry {
namespace {

using testing::HasSubstr;

class ReplicationSeeds : public testing::TestWithParam<JournalSizes> {};
INSTANTIATE_TEST_SUITE_P(Journals, ReplicationSeeds,
                         testing::Values(kOnlyLargeWrites, kTinyJournal),
                         [](const auto& one) { return one.index == 0 ? "Files" : "Journal"; });

/// Does one random thing to a cluster. A `stormy` run has about three times as many crashes and
/// failovers.
void disturb(ClusterWorld& world, std::mt19937& random, bool stormy) {
  const auto any_cut = [&] { return FaultyFileSystem::kAllWays[random() % 8]; };
  const auto seed = static_cast<uint32_t>(random());
  StorageWorld& leader = world.leader();
  const size_t other = (world.leader_index() + 1 + random() % 2) % ClusterWorld::kNodes;
  TestFollower& follower = world.follower(other);
  // A power cut may leave a hole in records that were never confirmed. It counts as damage, and a
  // follower that has those records keeps them.
  const auto has_hole = [&world](size_t node) {
    return testing::Value(world.digest(node), testing::Contains(HasSubstr("DAMAGE")));
  };
  const auto choice = stormy && random() % 3 == 0 ? 88 + random() % 12 : random() % 100;
  if (choice < 14) return world.publish(1 + random() % 12);
  if (choice < 16) return world.publish_in_body_file();
  if (choice < 26) {
    for (auto n = random() % 14; n > 0; --n) leader.settle(leader.deliver());
  } else if (choice < 28) {
    leader.park(leader.deliver(), 5000, 1);
    world.commit();
  } else if (choice < 42) {
    if (random() % 2 == 0) leader.shard_store().when_durable([] {});
    leader.turn(static_cast<int64_t>(random() % 30));
    leader.round(random() % 2 == 0);
  } else if (choice < 44) {
    leader.pass_time(250);
  } else if (choice < 58) {
    for (auto n = random() % 5; n > 0; --n) (void)(follower.deliver_up() || follower.step_leader());
  } else if (choice < 72) {
    for (auto n = random() % 4; n > 0; --n) (void)follower.deliver_down();
  } else if (choice < 82) {
    follower.work(static_cast<int64_t>(random() % 150));
  } else if (choice < 88) {
    world.commit();
    if (random() % 2 == 0 && !has_hole(world.leader_index())) world.expect_equal_stores();
  } else if (choice < 89) {
    world.rejoin(other);
  } else if (choice < 90) {
    // A clean stop at any moment must not look like damage.
    const bool had_hole = has_loss_mark(world.files[other], "/d") ||
                          !JournalSnapshot(world.files[other], "/d").damage().empty();
    follower.close();
    world.rejoin(other);
    EXPECT_FALSE(has_loss_mark(world.files[other], "/d") && !had_hole && !has_hole(other));
  } else if (choice < 93) {
    world.cut_power(other, any_cut(), seed);
    world.rejoin(other);
  } else if (choice < 96) {
    if (random() % 2 == 0) world.cut_power(other, any_cut(), seed);
    world.fail_over_to(random() % 4 == 0 ? world.leader_index() : other, any_cut());
  } else {
    for (const FaultyFileSystem& disk : world.files)
      world.expect_promises_kept(disk, any_cut(), seed);
  }
}

uint32_t seed_setting(const char* name, uint32_t otherwise) {
  const char* text = std::getenv(name);
  return text != nullptr ? static_cast<uint32_t>(std::strtoul(text, nullptr, 10)) : otherwise;
}

void play_disturbances(const JournalSizes& journal, uint32_t seed) {
  std::mt19937 random(seed);
  ClusterWorld world(journal);
  for (int step = 0; step < 300 && !testing::Test::HasFailure(); ++step) {
    SCOPED_TRACE(testing::Message() << "seed " << seed << ", step " << step);
    disturb(world, random, seed % 2 == 0);
  }
}

/// TARRY_SEEDS sets the number of runs, and TARRY_FIRST_SEED sets where they begin.
TEST_P(ReplicationSeeds, EveryNodeAlwaysHoldsWhatWasConfirmed) {
  const uint32_t first = seed_setting("TARRY_FIRST_SEED", 1);
  const uint32_t end = first + seed_setting("TARRY_SEEDS", 12);
  for (uint32_t seed = first; seed < end && !HasFailure(); ++seed)
    play_disturbances(GetParam(), seed);
}

TEST(ReplicationReports, AnAckLogThatIsCutWhileTheJournalIsCleanedIsNotReportedAsDamaged) {
  play_disturbances(kTinyJournal, 8'000'082);
}

TEST(ReplicationReports, ATornRecordAfterASkippedRangeIsNoLossAtTheSecondStart) {
  play_disturbances(kOnlyLargeWrites, 8'401'278);
}

/// The test's file system removes a directory in spite of its mark, as if there had been no room
/// for the mark.
TEST(ReplicationRemovals, AnEmptyDirectoryGoesOnlyAfterTheUnlinkOfItsLastSegmentIsDurable) {
  play_disturbances(kTinyJournal, 10'403'530);
}

TEST(ReplicationPool, AFileMayComeBackFromThePoolUnderItsOldName) {
  play_disturbances(kNoJournal, 8'000'786);
}

}  // namespace
}  // namespace tarry
