// A power cut keeps any subset of the unsynced blocks, and that is no damage. The loss of a synced
// block is.
#include "fault/storage/cluster_world.h"
#include "fault/storage/journal_world.h"
#include "storage/files/file_calls.h"
#include "storage/replication/loss_mark.h"

namespace tarry {
namespace {

using Survives = FaultyFileSystem::Survives;
using Disk = std::unique_ptr<FaultyFileSystem>;

constexpr uint64_t kBlockBytes = 128;
constexpr uint32_t kTornSeeds = 12;
/// All writes go to the journal, whose files are filled, cleaned and reused.
constexpr JournalSizes kOnlyJournal{.write_bytes = 50'000, .file_bytes = 2000, .kept_bytes = 6000};
/// Long batches go to the segments' files, and the journal is not cleaned.
constexpr JournalSizes kMixedJournal{.write_bytes = 400, .file_bytes = 4000, .kept_bytes = 900'000};

Disk crashed(const FaultyFileSystem& fs, Survives how, uint32_t seed = 0) {
  Disk disk = fs.clone();
  disk->set_block_bytes(kBlockBytes);
  disk->reboot(how, seed);
  return disk;
}

uint64_t reports_of(StorageWorld& world) {
  return world.store().impl().journal_damage + world.log().damaged_count();
}

void zero_block(FaultyFileSystem& disk, const std::string& path, uint64_t offset) {
  const std::vector<std::byte> zeros(kBlockBytes);
  ASSERT_FALSE(change_file(disk, path, [&](File& file) { return write_at(file, zeros, offset); }));
}

/// One store with random traffic. It holds a long batch in a file from the beginning.
class TornWorld {
 public:
  explicit TornWorld(const JournalSizes& journal, Durability durability = Durability::fsync) {
    (void)set_log_level("off");
    world.journal = journal;
    world.durability = durability;
    world.segment_bytes = 1500;
    EXPECT_TRUE(world.start());
    publish(8);
    publish(1);
  }

  void publish(uint32_t count) {
    for (; count > 0; --count) ASSERT_TRUE(world.append(world.promises.size() + 1));
    ASSERT_TRUE(world.commit());
  }
  void commit_to_another_log() {
    RecordParts parts;
    parts.persistent = true;
    ASSERT_TRUE(world.log(1).append(parts) && world.commit());
  }
  void pass_seconds(int seconds) {
    for (; seconds > 0; --seconds) {
      world.store().impl().barrier->each_second();
      world.round();
    }
  }
  /// Starts on `disk`, reads all messages, and returns the number of reports.
  uint64_t reports_on(FaultyFileSystem& disk) {
    Reopened after(disk, world);
    EXPECT_TRUE(after.start());
    Fetched fetched;
    while (after.peek(fetched) == Fetch::ok) after.log().take();
    return reports_of(after);
  }
  /// Runs `work`, and tears the disk before each of its calls. It checks two starts on each disk.
  void tear_throughout(uint32_t seed, const std::function<void()>& work) {
    const auto before = world.promises;
    std::vector<Disk> disks;
    fs.clone_before_each_call([&disks](Disk disk) { disks.push_back(std::move(disk)); });
    work();
    fs.clone_before_each_call({});
    auto promises = world.promises;
    for (auto& [id, promise] : promises) {
      const Promise old = before.contains(id) ? before.at(id) : Promise{};
      promise.durable = old.durable;
      promise.settle_durable = old.settle_durable;
      promise.park_durable = old.park_durable;
      promise.counter_durable = old.counter_durable;
    }
    for (const Disk& whole : disks) {
      SCOPED_TRACE(testing::Message() << "seed " << seed << ", cut " << ++cuts);
      Disk disk = crashed(*whole, Survives::some_blocks, seed * 100'000 + cuts);
      uint64_t reports = 0;
      for (int start = 0; start < 2; ++start) {
        const Disk running = std::move(disk);
        Reopened after(*running, world);
        after.promises = promises;
        ASSERT_TRUE(after.start());
        after.round();
        disk = crashed(*running, Survives::some_blocks, cuts);
        after.check();
        reports += reports_of(after);
      }
      reported_cuts += reports > 0;
    }
  }

  FaultyFileSystem fs;
  StorageWorld world{fs};
  uint32_t cuts = 0, reported_cuts = 0;
};

void expect_no_reports_of_tears(const JournalSizes& journal) {
  uint32_t cuts = 0, reported = 0;
  for (uint32_t seed = 1; seed <= kTornSeeds && !testing::Test::HasFailure(); ++seed) {
    TornWorld torn(journal);
    RandomTraffic traffic(torn.world, seed);
    for (int step = 0; step < 30; ++step)
      torn.tear_throughout(seed, [&] { ASSERT_TRUE(traffic.step()); });
    cuts += torn.cuts;
    reported += torn.reported_cuts;
  }
  std::printf("%u of %u cuts were reported as damage\n", reported, cuts);
  EXPECT_GT(cuts, 1000U);
  EXPECT_EQ(reported, 0U);
}

TEST(TornWrites, ToTheJournalAreNoDamage) { expect_no_reports_of_tears(kOnlyJournal); }
TEST(TornWrites, ToSegmentsAreNoDamage) { expect_no_reports_of_tears(kMixedJournal); }

TEST(TornWrites, ToAnAckLogAreNoDamage) {
  TornWorld torn(kMixedJournal);
  torn.world.segment_bytes = 50'000;
  torn.world.stop();
  ASSERT_TRUE(torn.world.start());
  for (int i = 0; i < 9; ++i) torn.world.settle(torn.world.deliver());
  torn.publish(200);
  const auto park_a_batch = [&] {
    for (int i = 0; i < 10; ++i) torn.world.park(torn.world.deliver(), 9000, 1);
    ASSERT_TRUE(torn.world.commit());
  };
  park_a_batch();
  torn.pass_seconds(2);
  ASSERT_FALSE(files_ending_with(torn.fs, ".ack").empty());
  for (uint32_t seed = 1; seed < 19; ++seed) torn.tear_throughout(seed, park_a_batch);
  std::printf("%u of %u cuts were reported as damage\n", torn.reported_cuts, torn.cuts);
  EXPECT_EQ(torn.reported_cuts, 0U);

  const Disk disk = crashed(torn.fs, Survives::everything);
  const std::string path = files_ending_with(*disk, ".ack").back();
  zero_block(*disk, path, disk->size_of(path) - 2 * kBlockBytes);
  EXPECT_GT(torn.reports_on(*disk), 0U);
}

TEST(TornWrites, LeaveAFollowerItsStamp) {
  uint32_t cuts = 0, marked = 0;
  for (const JournalSizes& journal : {kOnlyJournal, kTinyJournal}) {
    ClusterWorld world(journal);
    std::vector<Disk> disks;
    world.files[1].clone_before_each_call([&](Disk disk) { disks.push_back(std::move(disk)); });
    for (size_t batch = 0; batch < 40; ++batch) {
      world.publish(1 + batch * 5 % 9);
      world.leader().settle(world.leader().deliver());
      world.commit();
    }
    world.files[1].clone_before_each_call({});
    for (const Disk& whole : disks) {
      const Disk disk = crashed(*whole, Survives::some_blocks, ++cuts);
      TestFollower follower(*disk, "torn");
      ASSERT_TRUE(follower.open(journal));
      marked += has_loss_mark(*disk, "/d");
    }
  }
  std::printf("%u of %u cuts made the follower ask for a repair\n", marked, cuts);
  EXPECT_EQ(marked, 0U);
}

/// Zeroes a block at the body of each message that is in a file with `suffix`, one at a time.
void expect_each_loss_reported(const JournalSizes& journal, const char* suffix) {
  uint32_t cases = 0, reported = 0;
  for (uint32_t seed = 1; seed <= kTornSeeds; ++seed) {
    TornWorld torn(journal);
    std::mt19937 random(seed);
    for (int batch = 0; batch < 5; ++batch) torn.publish(1 + random() % 12);
    // A kill loses no mark, and a power cut loses none after two seconds.
    const bool kills = seed % 2 == 0;
    if (!kills) torn.pass_seconds(2);
    const Disk whole = crashed(torn.fs, kills ? Survives::everything : Survives::nothing);
    for (const std::string& path : files_ending_with(*whole, suffix)) {
      const std::string bytes(as_text(*read_whole_file(*whole, path)));
      for (const auto& [id, promise] : torn.world.promises) {
        const size_t at = bytes.find(torn.world.body(id));
        // Nothing tells the very end of a file from a torn tail.
        if (at == std::string::npos || bytes.find(torn.world.body(id + 3)) == std::string::npos)
          continue;
        const Disk disk = whole->clone();
        zero_block(*disk, path, at);
        ++cases;
        reported += torn.reports_on(*disk) > 0;
      }
    }
  }
  std::printf("%u of %u lost blocks were reported\n", reported, cases);
  EXPECT_GT(cases, 100U);
  EXPECT_EQ(reported, cases);
}

TEST(SyncedBytes, OfTheJournalAreMissed) {
  expect_each_loss_reported({.write_bytes = 50'000, .file_bytes = 2000, .kept_bytes = 900'000},
                            ".jnl");
}
TEST(SyncedBytes, OfSegmentsAreMissed) { expect_each_loss_reported(kMixedJournal, ".seg"); }

/// Returns a disk on which the first message of the last batch of eight has lost a block.
Disk with_hole_in_last_batch(TornWorld& torn, Survives how, const char* suffix) {
  Disk disk = crashed(torn.fs, how);
  const std::string body = torn.world.body(torn.world.promises.size() - 7);
  for (const std::string& path : files_ending_with(*disk, suffix)) {
    const size_t at = std::string(as_text(*read_whole_file(*disk, path))).find(body);
    if (at != std::string::npos) zero_block(*disk, path, at);
  }
  return disk;
}

TEST(SyncedBytes, AreMissedInAJournalFileWithoutMarks) {
  TornWorld torn({}, Durability::os);
  torn.publish(8);
  torn.commit_to_another_log();
  EXPECT_GT(torn.reports_on(*with_hole_in_last_batch(torn, Survives::everything, ".jnl")), 0U);
}

TEST(SyncedBytes, OfTheLastCommitAreMissedOnceTheNextOneIsSynced) {
  TornWorld torn({});
  torn.publish(8);
  torn.commit_to_another_log();
  EXPECT_GT(torn.reports_on(*with_hole_in_last_batch(torn, Survives::nothing, ".jnl")), 0U);
}

TEST(SyncedBytes, OfASegmentWhoseMarkIsLostCostOnlyTheirOwnMessages) {
  TornWorld torn(kMixedJournal);
  torn.publish(8);
  const Disk disk = with_hole_in_last_batch(torn, Survives::nothing, ".seg");
  Reopened after(*disk, torn.world);
  ASSERT_TRUE(after.start());
  const std::vector<uint32_t> fresh = after.look().fresh;
  EXPECT_THAT(fresh, testing::Not(testing::Contains(10)));
  EXPECT_THAT(fresh, testing::IsSupersetOf({9, 13, 14, 15, 16, 17}));
}

TEST(SyncedBytes, AreMissedAfterARunThatWroteNoMarks) {
  TornWorld torn(kMixedJournal);
  torn.world.stop();
  torn.world.durability = Durability::os;
  ASSERT_TRUE(torn.world.start());
  torn.publish(8);
  EXPECT_GT(torn.reports_on(*with_hole_in_last_batch(torn, Survives::everything, ".seg")), 0U);
}

TEST(JournalMarks, CostNoSyncUnderLoadAndOneAfterIt) {
  TornWorld torn({});
  uint32_t syncs = 0;
  torn.fs.set_fault([&syncs](const std::string& kind, const std::string&) {
    syncs += kind.starts_with("sync");
    return FileError{};
  });
  torn.world.stop();
  torn.world.segment_bytes = 0;
  ASSERT_TRUE(torn.world.start());
  torn.publish(1);
  syncs = 0;
  for (int i = 0; i < 20; ++i) {
    torn.publish(1);
    torn.pass_seconds(1);
  }
  EXPECT_EQ(syncs, 20U);
  torn.pass_seconds(10);
  EXPECT_EQ(syncs, 21U);
  torn.fs.set_fault({});
}

}  // namespace
}  // namespace tarry
