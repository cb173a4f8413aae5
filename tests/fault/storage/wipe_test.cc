// The wipe: what it removes, and what crashes, errors and followers make of it.
#include "tarrymq/storage/wipe.h"

#include <future>
#include <semaphore>

#include "fault/storage/cluster_world.h"
#include "storage/wipe/wiper.h"
#include "tarrymq/storage/job_log.h"

namespace tarry {
namespace {

constexpr uint32_t kWipedMessages = 9;
constexpr char kSecretError[] = "the secret error";

bool is_erased_id(uint32_t id) { return id % 3 != 1; }

/// Parks the first six messages and erases some of each state. The cursor stays before the rest.
bool erase_among_neighbours(StorageWorld& world) {
  for (uint32_t id = 1; id <= kWipedMessages; ++id) world.append(id);
  if (!world.commit()) return false;
  std::vector<StorageWorld::Out> taken;
  for (uint32_t id = 1; id <= 6; ++id) {
    const StorageWorld::Out out = taken.emplace_back(world.deliver());
    if (!out.there) return false;
    world.park(out, 5000, 1);
    if (is_erased_id(id)) world.log().note_error(out.position, kSecretError);
  }
  if (!world.commit()) return false;
  for (uint32_t id = 8; id <= kWipedMessages; ++id) {
    const Position position{taken[0].position.segment, id - 1, 0};
    EXPECT_TRUE(world.log().take_fresh(position, static_cast<uint32_t>(world.body(id).size())));
    taken.push_back({id, position, 0, true});
  }
  for (const StorageWorld::Out& out : taken) {
    if (is_erased_id(out.id)) world.settle(out);
  }
  return world.commit();
}

bool wipe_to_the_end(StorageWorld& world, const std::function<void()>& each_step = [] {}) {
  request_wipe(world.store(), 7);
  for (int step = 0; step < 2000 && !world.crashed(); ++step) {
    world.pass_time(20);
    each_step();
    if (wipe_status(world.store()).state == kWipeDone) return true;
  }
  return false;
}

std::vector<std::string> files_with_secrets(FaultyFileSystem& fs, const StorageWorld& world) {
  std::vector<std::string> paths = fs.all_files();
  std::erase_if(paths, [&](const std::string& path) {
    const std::string content(as_text(*read_whole_file(fs, path)));
    bool found = content.contains(kSecretError);
    for (uint32_t id = 1; id <= kWipedMessages; ++id)
      found |= is_erased_id(id) && content.contains(world.body(id).substr(2, 12));
    return !found;
  });
  return paths;
}

TEST(Wipe, ACrashAtAnyCallLosesNoLiveRecord) {
  const auto scenario = [](StorageWorld& world) {
    const bool wiped = erase_among_neighbours(world) && wipe_to_the_end(world);
    EXPECT_TRUE(wiped || world.crashed());
  };
  const auto check = [](StorageWorld& world) { world.check(); };
  crash_everywhere("wipe", scenario, check);
  crash_everywhere("wipe at os", scenario, check,
                   {.durability = Durability::os, .kills_only = true});
}

class Wipes : public ::testing::TestWithParam<JournalSizes> {};
INSTANTIATE_TEST_SUITE_P(Journals, Wipes, ::testing::Values(kNoJournal, kTinyJournal),
                         [](const auto& one) { return one.index == 0 ? "Files" : "Journal"; });

TEST_P(Wipes, TheNextRunFinishesWhatAPowerCutHasInterrupted) {
  (void)set_log_level("off");
  FaultyFileSystem fs;
  StorageWorld world(fs);
  world.journal = GetParam();
  ASSERT_TRUE(world.start() && erase_among_neighbours(world));
  ASSERT_THAT(files_with_secrets(fs, world), testing::Not(testing::IsEmpty()));
  std::vector<std::unique_ptr<FaultyFileSystem>> disks;
  fs.clone_before_each_call([&](auto disk) { disks.push_back(std::move(disk)); });
  ASSERT_TRUE(wipe_to_the_end(world));
  fs.clone_before_each_call({});
  disks.push_back(fs.clone());
  for (size_t call = 0; call < disks.size() && !HasFailure(); ++call) {
    for (const auto how : FaultyFileSystem::kAllWays) {
      SCOPED_TRACE(testing::Message() << "call " << call << ", way " << static_cast<int>(how));
      const auto disk = disks[call]->clone();
      disk->reboot(how, static_cast<uint32_t>(call));
      StorageWorld next(*disk);
      next.journal = GetParam();
      next.promises = world.promises;
      ASSERT_TRUE(next.start());
      restore_wipe_note(next.store(), 7);
      resume_wipe(next.store());
      // A node that says that it is done must be so.
      ASSERT_TRUE(wipe_status(next.store()).state == kWipeDone || wipe_to_the_end(next));
      EXPECT_THAT(files_with_secrets(*disk, next), testing::IsEmpty());
      next.stop();
      ASSERT_TRUE(next.start());
      next.check();
    }
  }
}

TEST_P(Wipes, AnErrorAtAnyCallOnlyDelaysIt) {
  (void)set_log_level("off");
  for (int failing_call = 1, calls = 1; calls >= failing_call && !HasFailure(); ++failing_call) {
    SCOPED_TRACE(failing_call);
    FaultyFileSystem fs;
    StorageWorld world(fs);
    world.journal = GetParam();
    ASSERT_TRUE(world.start() && erase_among_neighbours(world));
    calls = 0;
    fs.set_fault([&](const std::string&, const std::string&) {
      return ++calls == failing_call ? make_error_code(boost::system::errc::io_error) : FileError{};
    });
    ASSERT_TRUE(wipe_to_the_end(world));
    fs.set_fault({});
    const auto disk = fs.clone();
    disk->reboot(FaultyFileSystem::Survives::nothing, 1);
    StorageWorld next(*disk);
    next.journal = GetParam();
    next.promises = world.promises;
    ASSERT_TRUE(next.start());
    EXPECT_THAT(files_with_secrets(*disk, next), testing::IsEmpty());
    next.check();
  }
}

TEST(Wipe, ABackupWaitsForAMessageThatWasSettledDuringTheRun) {
  (void)set_log_level("off");
  FaultyFileSystem fs;
  StorageWorld world(fs);
  ASSERT_TRUE(world.start() && world.append(2) && world.append(1) && world.commit());
  const StorageWorld::Out held = world.deliver();
  JobLog(world.log()).store_end(held.position);
  ASSERT_TRUE(world.commit());
  // An earlier backup keeps the run from ending after it has passed the message.
  auto& store = world.store().impl();
  store.backup_running = true;
  ASSERT_FALSE(wipe_to_the_end(world));
  world.settle(held);
  ASSERT_TRUE(world.commit());

  std::binary_semaphore waits(0);
  store.wiper->attach(&waits, [&] { waits.release(); });
  std::atomic<bool> cancel = false;
  auto failure = std::async(std::launch::async, [&] { return store.wiper->await(cancel); });
  waits.acquire();
  store.wiper->detach(&waits);
  store.backup_running = false;
  // The clock stays within the pause between two runs, which only the backup can end.
  for (int step = 0; step < 200; ++step) world.pass_time(20);
  cancel = true;
  EXPECT_EQ(failure.get(), "");
  EXPECT_THAT(files_with_secrets(fs, world), testing::IsEmpty());
}

TEST(Wipe, AFollowerThatWasAwayLosesTheBytesAndNoLiveRecord) {
  ClusterWorld cluster(kTinyJournal, 0);
  StorageWorld& leader = cluster.leader();
  ASSERT_TRUE(erase_among_neighbours(leader));
  cluster.cut_power(2, ClusterWorld::Survives::everything);
  cluster.wait_for_all_but(2);
  ASSERT_TRUE(wipe_to_the_end(leader, [&] { cluster.run(20); }));
  EXPECT_THAT(files_with_secrets(cluster.files[2], leader), testing::Not(testing::IsEmpty()));
  cluster.rejoin(2);
  cluster.expect_promises_kept_throughout(2, [&] {
    for (int step = 0; step < 500 && cluster.source().progress("node2").wipe != kWipeDone; ++step) {
      leader.pass_time(250);
      cluster.run(20);
    }
  });
  for (size_t node = 0; node < ClusterWorld::kNodes; ++node)
    EXPECT_THAT(files_with_secrets(cluster.files[node], leader), testing::IsEmpty()) << node;
  cluster.expect_equal_stores();
}

}  // namespace
}  // namespace tarry
