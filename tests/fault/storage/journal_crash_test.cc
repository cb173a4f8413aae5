// Crashes the store while the journal is written, cleaned and applied.
#include "fault/storage/journal_world.h"

namespace tarry {
namespace {

void check_promises(StorageWorld& world) { world.check(); }

class JournalCrashes : public testing::TestWithParam<uint32_t> {};

TEST_P(JournalCrashes, AtEveryCallOfRandomTraffic) {
  const auto scenario = [seed = GetParam()](StorageWorld& world) {
    RandomTraffic traffic(world, seed);
    for (int step = 0; step < 14; ++step) {
      if (!traffic.step()) return;
    }
    EXPECT_GT(oldest_journal_file(world), 1U) << "no file was retired";
  };
  crash_everywhere("journal traffic", scenario, check_promises,
                   {.segment_bytes = 900, .journals = {kTinyJournal}});
}

INSTANTIATE_TEST_SUITE_P(Seeds, JournalCrashes, testing::Values(1, 2));

TEST(JournalCrash, WhileABacklogIsWrittenToItsFiles) {
  const auto scenario = [](StorageWorld& world) {
    for (uint32_t id = 1; id <= 30; ++id) {
      if (!world.append(id) || !world.commit()) return;
      if (id % 5 == 0) world.settle(world.deliver());
    }
    if (world.crashed()) return;  // A commit succeeds even if the inventory cannot be written.
    EXPECT_TRUE(world.store().files().status(world.store().queue_directory(QueueId{1})));
  };
  crash_everywhere("journal write-back", scenario, check_promises,
                   {.segment_bytes = 1200, .journals = {kTinyJournal}});
}

TEST(JournalCrash, WhileAnIdleQueueIsCopiedForward) {
  const auto scenario = [](StorageWorld& world) {
    if (!world.append(1) || !world.append(2) || !world.commit()) return;
    world.park(world.deliver(), 9000, 1);
    RecordParts busy;
    busy.persistent = true;
    for (int n = 0; n < 25; ++n) {
      const auto position = world.log(1).append(busy);
      if (!position || !world.commit()) return;
      Fetched fetched;
      if (world.peek(fetched, 1) != Fetch::ok) return;
      world.log(1).take();
      world.log(1).settle({*position, 1});
    }
    EXPECT_GT(oldest_journal_file(world), 1U) << "no file was retired";
    EXPECT_FALSE(world.store().files().status(world.store().queue_directory(QueueId{1})));
  };
  crash_everywhere("journal copies", scenario, check_promises,
                   {.segment_bytes = 150,
                    .journals = {{.write_bytes = 1000, .file_bytes = 500, .kept_bytes = 1500}}});
}

/// Empties a segment that has a file. The clock gives the same number afterwards, as it can for a
/// busy log whose numbers are ahead of it.
void use_up_a_segment(StorageWorld& world) {
  for (uint32_t id = 1; id <= 10; ++id) world.append(id);
  if (!world.commit()) return;
  while (world.log().fresh_count() > 0 && !world.crashed()) world.settle(world.deliver());
  if (!world.commit()) return;
  for (int i = 0; i < 6; ++i) world.pass_time(250);
  world.clock().step_system_ms(-6 * 250);
}

/// A start closes a log that is empty, and its queue opens it again for the next message.
void expect_that_the_next_message_survives(StorageWorld& world, FaultyFileSystem& fs) {
  ASSERT_TRUE(world.log().segment_count() > 0 || world.open_log(0));
  ASSERT_TRUE(world.append(100) && world.commit());
  const auto disk = fs.clone();
  disk->reboot(FaultyFileSystem::Survives::old_names, 0);
  Reopened after(*disk, world);
  ASSERT_TRUE(after.start());
  EXPECT_EQ(std::ranges::count(after.look().fresh, 100u), 1);
}

/// The unlink of a mark is not synced, and a segment that stays in the journal syncs no directory.
TEST(JournalCrash, AMarkThatComesBackRemovesNoLaterSegment) {
  (void)set_log_level("off");
  for (uint64_t call = 1;; ++call) {
    SCOPED_TRACE("killed at call " + std::to_string(call));
    FaultyFileSystem fs;
    ASSERT_FALSE(fs.make_directory("/d") || fs.sync_directory("/"));
    StorageWorld world(fs);
    world.journal = kTinyJournal;
    ASSERT_TRUE(world.start());
    fs.crash_at(call);
    use_up_a_segment(world);
    if (!fs.crashed()) {
      fs.crash_at(0);
      return expect_that_the_next_message_survives(world, fs);
    }
    world.stop();
    fs.reboot(FaultyFileSystem::Survives::everything, 0);
    Reopened next(fs, world);
    ASSERT_TRUE(next.start());
    for (int i = 0; i < 2; ++i) next.round();
    expect_that_the_next_message_survives(next, fs);
  }
}

/// What a crash has left is a promise for the next run, even if no client was told about it.
std::map<uint32_t, Promise> promises_of_what_is_on(FaultyFileSystem& disk,
                                                   const StorageWorld& before) {
  if (const auto lock = disk.open("/d/lock", FileSystem::Open::write)) {
    EXPECT_EQ((*lock)->sync_file_system(), FileError{});
  }
  const auto copy = disk.clone();
  Reopened world(*copy, before);
  if (!world.start()) return {};
  const StorageWorld::Found found = world.look();
  for (auto& [id, promise] : world.promises) {
    promise = {.durable = true};
    promise.settle_asked = promise.settle_durable = !found.counters.contains(id);
    if (promise.settle_asked) continue;
    promise.counter_asked = promise.counter_durable = found.counters.at(id);
    promise.park_asked = promise.park_durable = found.parked.contains(id);
    if (promise.park_asked) promise.due_ms = found.parked.at(id).due_ms;
  }
  return world.promises;
}

/// Each run ends with a crash at a random call, and the next one goes on with what is left.
TEST(JournalCrash, ManyTimesInARow) {
  (void)set_log_level("off");
  for (uint32_t seed = 1; seed <= 40 && !HasFailure(); ++seed) {
    SCOPED_TRACE("seed " + std::to_string(seed));
    std::mt19937 random(seed);
    FaultyFileSystem fs;
    StorageWorld settings(fs);
    settings.journal = kTinyJournal;
    settings.segment_bytes = 900;
    for (int run = 0; run < 12 && !HasFailure(); ++run) {
      fs.crash_at(1 + random() % 120);
      {
        Reopened world(fs, settings);
        RandomTraffic traffic(world, static_cast<uint32_t>(random()));
        for (bool running = world.start(); running;) running = traffic.step();
        settings.promises = world.promises;
      }
      const std::span ways(FaultyFileSystem::kAllWays);
      fs.reboot(ways[random() % ways.size()], static_cast<uint32_t>(random()));
      const auto copy = fs.clone();
      Reopened checked(*copy, settings);
      ASSERT_TRUE(checked.start());
      checked.check();
      settings.promises = promises_of_what_is_on(fs, settings);
    }
  }
}

TEST(JournalCrash, ACutAtEveryByteOfTheTailKeepsWhatCameBefore) {
  (void)set_log_level("off");
  FaultyFileSystem fs;
  StorageWorld world(fs);
  world.journal = {};
  ASSERT_TRUE(world.start());
  std::map<uint32_t, std::map<uint32_t, Promise>> promised_at{{0, {}}};  // by the journal's end
  for (uint32_t id = 1; id <= 8; ++id) {
    ASSERT_TRUE(world.append(id));
    if (id % 3 == 0) world.settle(world.deliver());
    if (id == 7) world.park(world.deliver(), 7000, 1);
    ASSERT_TRUE(world.commit());
    promised_at[journal_of(world).end().offset] = world.promises;
  }
  const std::vector<std::string> paths = files_ending_with(fs, ".jnl");
  ASSERT_EQ(paths.size(), 1U);
  const uint32_t first_end = std::next(promised_at.begin())->first;
  for (uint32_t cut = 0; cut <= promised_at.rbegin()->first && !HasFailure(); ++cut) {
    SCOPED_TRACE("cut at " + std::to_string(cut));
    const auto disk = fs.clone();
    disk->reboot(FaultyFileSystem::Survives::everything, 0);
    disk->cut(paths[0], cut);
    Reopened after(*disk, world);
    const auto& promised = std::prev(promised_at.upper_bound(cut))->second;
    for (auto& [id, promise] : after.promises) {
      const Promise earlier = promised.contains(id) ? promised.at(id) : Promise{};
      promise.durable = earlier.durable;
      promise.settle_durable = earlier.settle_durable;
      promise.park_durable = earlier.park_durable;
      promise.counter_durable = earlier.counter_durable;
    }
    ASSERT_TRUE(after.start());
    // The marks go with the tail, so only the inventory knows of the first commit.
    EXPECT_EQ(after.store().impl().journal_damage, cut < first_end ? 1U : 0U);
    EXPECT_EQ(after.log().damaged_count(), 0U);
    after.check();
  }
}

}  // namespace
}  // namespace tarry
