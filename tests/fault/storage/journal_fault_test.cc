// Lets the journal meet failing calls, a full disk and damaged bytes.
#include <cerrno>

#include "fault/storage/journal_world.h"

namespace tarry {
namespace {

FileError system_error(int number) { return {number, boost::system::system_category()}; }

class JournalFaults : public testing::Test {
 protected:
  JournalFaults() {
    (void)set_log_level("off");
    world.journal = kTinyJournal;
    world.segment_bytes = 900;
  }

  /// Runs rounds until the next commit passes, and returns false if it does not.
  bool passes() {
    const auto done = std::make_shared<bool>(false);
    world.shard_store().when_durable([done] { *done = true; });
    for (int i = 0; i < 6 && !*done; ++i) world.pass_time(1);
    return *done;
  }
  void check_after_power_cut() {
    const auto disk = fs.clone();
    disk->reboot(FaultyFileSystem::Survives::nothing, 0);
    Reopened after(*disk, world);
    ASSERT_TRUE(after.start());
    after.check();
    EXPECT_EQ(after.store().impl().journal_damage + after.log().damaged_count(), 0U);
  }
  /// Leaves six messages in one journal file, and returns its path.
  std::string stop_with_six_messages() {
    world.journal = {};
    EXPECT_TRUE(world.start());
    for (uint32_t id = 1; id <= 6; id += 2)
      EXPECT_TRUE(world.append(id) && world.append(id + 1) && world.commit());
    journal_end = journal_of(world).end().offset;
    world.stop();
    return files_ending_with(fs, ".jnl").at(0);
  }

  FaultyFileSystem fs;
  StorageWorld world{fs};
  uint32_t journal_end = 0;
};

class JournalErrors : public testing::TestWithParam<int> {};

TEST_P(JournalErrors, OfAnyOneCallLoseNothing) {
  (void)set_log_level("off");
  bool reached = true;
  uint32_t failing_call = 1;
  for (; reached && !HasFailure(); ++failing_call) {
    FaultyFileSystem fs;
    StorageWorld world(fs);
    world.journal = kTinyJournal;
    world.segment_bytes = 900;
    ASSERT_TRUE(world.start());
    uint32_t calls = 0;
    std::string failed_call;
    fs.set_fault([&](const std::string& kind, const std::string& path) {
      if (++calls != failing_call) return FileError{};
      failed_call = kind + " " + path;
      return system_error(GetParam());
    });
    RandomTraffic traffic(world, 3);
    for (int step = 0; step < 25 && !HasFailure(); ++step) {
      ASSERT_TRUE(traffic.step()) << failed_call;
      if (failed_call.empty() || (calls > failing_call + 30 && step < 24)) continue;
      SCOPED_TRACE("call " + std::to_string(failing_call) + ": " + failed_call);
      const auto disk = fs.clone();
      disk->reboot(FaultyFileSystem::Survives::nothing, 0);
      Reopened after(*disk, world);
      ASSERT_TRUE(after.start());
      after.check();
    }
    EXPECT_EQ(world.log().damaged_count(), 0U) << failed_call;
    reached = !failed_call.empty();
    fs.set_fault({});
  }
  EXPECT_GT(failing_call, 100U);
}

INSTANTIATE_TEST_SUITE_P(Kinds, JournalErrors, testing::Values(EIO, ENOSPC, EMFILE));

TEST_F(JournalFaults, NothingIsConfirmedWhileSyncsFailAndFilesDoNotPileUp) {
  ASSERT_TRUE(world.start() && world.append(1) && world.commit());
  std::map<std::string, int> syncs;
  fs.set_fault([&](const std::string& kind, const std::string& path) {
    if (kind != "sync" || !path.ends_with(".jnl")) return FileError{};
    ++syncs[path];
    return system_error(EIO);
  });
  ASSERT_TRUE(world.append(2));
  EXPECT_FALSE(passes());
  EXPECT_TRUE(world.store().refuses_appends());
  EXPECT_NE(world.store().disk_alarm_reason().find("/journal/"), std::string::npos);
  EXPECT_GT(syncs.size(), 2U);
  for (const auto& [path, count] : syncs) EXPECT_EQ(count, 1) << path;
  EXPECT_EQ(files_ending_with(fs, ".jnl").size(), 1U);
  fs.set_fault({});
  ASSERT_TRUE(world.commit());
  EXPECT_FALSE(world.store().disk_alarm());
  check_after_power_cut();
}

TEST_F(JournalFaults, StaysSmallWhileSegmentsCannotBeWritten) {
  ASSERT_TRUE(world.start());
  fs.set_fault([](const std::string&, const std::string& path) {
    return path.starts_with("/d/queues/") ? system_error(EACCES) : FileError{};
  });
  for (uint32_t id = 1; id <= 200; ++id) ASSERT_TRUE(world.append(id) && world.commit());
  for (int i = 0; i < 200; ++i) world.round();
  uint64_t bytes = 0;
  for (const std::string& path : files_ending_with(fs, ".jnl")) bytes += fs.size_of(path);
  EXPECT_LT(bytes, 200U * 400);
  fs.set_fault({});
  check_after_power_cut();
}

TEST_F(JournalFaults, ConsumersMakeRoomOnADiskThatOnlyTheJournalFills) {
  world.journal = {.write_bytes = 4000, .file_bytes = 1000, .kept_bytes = 100'000};
  ASSERT_TRUE(world.start());
  for (uint32_t id = 1; id <= 30; ++id) ASSERT_TRUE(world.append(id) && world.commit());
  bool full = true;
  fs.set_fault([&full](const std::string& kind, const std::string& path) {
    if (kind == "unlink" && path.ends_with(".jnl")) full = false;
    return full && (kind == "write" || kind == "create") ? system_error(ENOSPC) : FileError{};
  });
  world.settle(world.deliver());
  EXPECT_FALSE(passes());
  for (int i = 1; i < 30; ++i) world.settle(world.deliver());
  for (int i = 0; i < 3; ++i) world.pass_time(250);  // an idle log closes its empty segment
  EXPECT_TRUE(passes());
  fs.set_fault({});
  ASSERT_TRUE(world.commit());
  check_after_power_cut();
}

TEST_F(JournalFaults, TheReserveFreesAFullDiskBehindAnIdleMessage) {
  world.journal = {.write_bytes = 4000, .file_bytes = 16'000, .kept_bytes = 48'000};
  world.body_bytes = 300;
  ASSERT_TRUE(world.start() && world.append(1));
  for (uint32_t id = 2; id <= 200; ++id) {
    ASSERT_TRUE(world.append(id, 1) && world.commit());
    if (id == 50) world.store().impl().barrier->check_free_space();
  }
  ASSERT_TRUE(fs.exists("/d/journal/reserve"));
  // Only the blocks of the reserve can be written, until a full journal file is removed.
  const std::vector<std::string> old_files = files_ending_with(fs, ".jnl");
  bool full = true;
  fs.set_free_bytes(0);
  fs.set_fault([&](const std::string& kind, const std::string& path) {
    const bool is_old = std::ranges::find(old_files, path) != old_files.end();
    if (kind == "unlink" && is_old) full = false;
    const bool needs_block =
        kind == "create" || (kind == "write" && (is_old || !path.ends_with(".jnl")));
    return full && needs_block ? system_error(ENOSPC) : FileError{};
  });
  world.log(1).purge();
  EXPECT_TRUE(passes());
  for (int i = 0; i < 10; ++i) {
    world.store().impl().barrier->check_free_space();
    world.pass_time(250);
  }
  EXPECT_FALSE(full);
  fs.set_fault({});
  fs.set_free_bytes(UINT32_MAX);
  world.promises = {{1, {.durable = true}}};
  check_after_power_cut();
}

TEST_F(JournalFaults, SpaceThatTheReserveTakesDoesNotEndTheAlarm) {
  world.journal = {.write_bytes = 4000, .file_bytes = 16'000, .kept_bytes = 48'000};
  world.body_bytes = 300;
  ASSERT_TRUE(world.start());
  for (uint32_t id = 1; id <= 50; ++id) ASSERT_TRUE(world.append(id) && world.commit());
  Barrier& barrier = *world.store().impl().barrier;
  fs.set_free_bytes(0);
  barrier.check_free_space();
  ASSERT_FALSE(fs.exists("/d/journal/reserve"));

  fs.set_free_bytes(StoreOptions().disk_free_min_bytes);
  fs.charge_writes_to_free_bytes();
  barrier.check_free_space();
  EXPECT_TRUE(fs.exists("/d/journal/reserve"));
  EXPECT_TRUE(world.store().disk_alarm());
}

/// No write fails here, so nothing but the cleaner can decide to use the reserve.
TEST_F(JournalFaults, TheCleanerTakesTheReserveAndSurvivesACrashAtEveryCall) {
  constexpr uint64_t kIdleBytes = 700;
  // Two files are over this limit only when space is scarce, because their blank ends then count.
  world.journal = {.write_bytes = 4000, .file_bytes = 16'000, .kept_bytes = 30'200};
  world.segment_bytes = 50'000;
  world.body_bytes = kIdleBytes;
  ASSERT_TRUE(world.start() && world.append(1) && world.commit());
  const std::string oldest = files_ending_with(fs, ".jnl").at(0);
  Barrier& barrier = *world.store().impl().barrier;
  // A second queue fills the journal, until the last file has room for its purge but not for a copy
  // of the idle message.
  RecordParts busy;
  busy.persistent = true;
  for (int n = 0;
       journal_of(world).files().size() < 2 || barrier.journal().room_bytes() > kIdleBytes; ++n) {
    ASSERT_LT(n, 10'000);
    ASSERT_TRUE(world.log(1).append(busy) && world.commit());
    barrier.check_free_space();
  }
  ASSERT_TRUE(fs.exists(oldest) && fs.exists("/d/journal/reserve"));

  std::vector<std::unique_ptr<FaultyFileSystem>> crashes;
  fs.clone_before_each_call([&crashes](auto disk) { crashes.push_back(std::move(disk)); });
  fs.set_free_bytes(0);
  barrier.check_free_space();
  world.log(1).purge();
  for (int i = 0; i < 10; ++i) {
    world.pass_time(250);
    barrier.check_free_space();
  }
  fs.clone_before_each_call({});
  EXPECT_FALSE(fs.exists(oldest));

  crashes.push_back(fs.clone());
  for (size_t call = 0; call < crashes.size() && !HasFailure(); ++call) {
    for (const auto way : FaultyFileSystem::kAllWays) {
      SCOPED_TRACE(testing::Message() << "call " << call << ", way " << static_cast<int>(way));
      const auto disk = crashes[call]->clone();
      disk->reboot(way, static_cast<uint32_t>(call));
      Reopened after(*disk, world);
      ASSERT_TRUE(after.start());
      after.check();
      EXPECT_EQ(after.store().impl().journal_damage + after.log().damaged_count(), 0U);
    }
  }
}

TEST_F(JournalFaults, CleaningLeavesTheLastRoomToAcknowledgements) {
  world.journal = {.write_bytes = 4000, .file_bytes = 16'000, .kept_bytes = 48'000};
  world.segment_bytes = 50'000;
  world.body_bytes = 300;
  ASSERT_TRUE(world.start());
  for (uint32_t id = 1; id <= 100; ++id) ASSERT_TRUE(world.append(id) && world.commit());
  fs.set_free_bytes(10'000);
  world.store().impl().barrier->check_free_space();
  for (int i = 0; i < 100; ++i) {  // the events take the journal over its size
    world.park(world.deliver(), 9000, 1);
    ASSERT_TRUE(world.commit());
  }
  EXPECT_TRUE(files_ending_with(fs, ".seg").empty());
  fs.set_free_bytes(10'000'000);
  world.store().impl().barrier->check_free_space();
  for (int i = 0; i < 10; ++i) world.pass_time(1);
  EXPECT_EQ(files_ending_with(fs, ".seg").size(), 1U);
}

TEST_F(JournalFaults, AReadErrorLeavesTheMessageInPlace) {
  (void)stop_with_six_messages();
  ASSERT_TRUE(world.start());
  fs.set_read_fault([](const std::string&, const std::string& path) {
    return path.ends_with(".jnl") ? system_error(EIO) : FileError{};
  });
  Fetched fetched;
  EXPECT_EQ(world.peek(fetched), Fetch::pending);
  EXPECT_NE(world.store().read_alarm().find(".jnl"), std::string::npos)
      << world.store().read_alarm();
  fs.set_read_fault({});
  world.pass_time(10'000);
  world.check();
  EXPECT_EQ(world.log().damaged_count(), 0U);
}

TEST_F(JournalFaults, AReadErrorRefusesTheStart) {
  (void)stop_with_six_messages();
  for (const std::string failing : {"list", "open", "size", "read"}) {
    fs.set_read_fault([&failing](const std::string& kind, const std::string& path) {
      return kind == failing && path.starts_with("/d/journal") ? system_error(EIO) : FileError{};
    });
    const uint64_t written = fs.bytes_written();
    EXPECT_FALSE(world.start()) << failing;
    world.stop();
    EXPECT_EQ(fs.bytes_written(), written);
  }
  fs.set_read_fault({});
  ASSERT_TRUE(world.start());
  world.check();
}

TEST_F(JournalFaults, AWrongByteIsReportedAndCostsAtMostOneMessage) {
  const std::string path = stop_with_six_messages();
  for (uint32_t offset = 0; offset < journal_end && !HasFailure(); ++offset) {
    SCOPED_TRACE("byte " + std::to_string(offset));
    const auto disk = fs.clone();
    disk->flip_byte(path, offset);
    Reopened after(*disk, world);
    ASSERT_TRUE(after.start());
    EXPECT_EQ(after.store().impl().journal_damage, 1U);
    const size_t found = after.look().fresh.size();
    EXPECT_GE(found, 5U);
    EXPECT_TRUE(found == 6 || after.log().damaged_count() > 0) << "the queue was not named";
    for (int i = 0; i < 6; ++i) after.round();
    after.stop();
    ASSERT_TRUE(after.start());
    EXPECT_EQ(after.store().impl().journal_damage, 0U) << "the damaged file was not retired";
    EXPECT_TRUE(disk->exists(path + ".damaged"));
    EXPECT_EQ(after.look().fresh.size(), found);
  }
}

TEST_F(JournalFaults, ATruncatedFileIsReportedAfterACleanStop) {
  const std::string path = stop_with_six_messages();
  const auto truncated = fs.clone();
  truncated->cut(path, journal_end / 3);
  Reopened after(*truncated, world);
  ASSERT_TRUE(after.start());
  EXPECT_EQ(after.store().impl().journal_damage, 1U);
  EXPECT_EQ(after.look().fresh, (std::vector<uint32_t>{1, 2}));
}

TEST_F(JournalFaults, AFileWithoutAnyIntactRecordIsReportedAndKeptAfterAKill) {
  ASSERT_TRUE(world.start() && world.append(1) && world.commit());
  const auto disk = fs.clone();
  const std::string path = files_ending_with(fs, ".jnl").at(0);
  for (const uint64_t offset : {0, 9, 18}) disk->flip_byte(path, offset);
  Reopened after(*disk, world);
  ASSERT_TRUE(after.start());
  EXPECT_EQ(after.store().impl().journal_damage, 1U);
  for (int i = 0; i < 6; ++i) after.round();
  EXPECT_TRUE(disk->exists(path + ".damaged"));
}

TEST_F(JournalFaults, AFileThatIsMissingBetweenTwoOthersIsReportedWithoutAnInventory) {
  world.journal.kept_bytes = 100'000;
  ASSERT_TRUE(world.start());
  for (uint32_t id = 1; id <= 20; ++id) ASSERT_TRUE(world.append(id) && world.commit());
  const auto disk = fs.clone();
  disk->reboot(FaultyFileSystem::Survives::everything, 0);
  ASSERT_EQ(disk->unlink(files_ending_with(fs, ".jnl").at(1)), FileError{});
  ASSERT_EQ(disk->unlink("/d/inventory"), FileError{});
  Reopened after(*disk, world);
  ASSERT_TRUE(after.start());
  EXPECT_EQ(after.store().impl().journal_damage, 1U);
}

TEST_F(JournalFaults, AVanishedSegmentFileIsReportedAndTheRestIsKept) {
  ASSERT_TRUE(world.start());
  for (uint32_t id = 1; id <= 8; ++id) ASSERT_TRUE(world.append(id) && (id < 6 || world.commit()));
  const auto disk = fs.clone();
  disk->reboot(FaultyFileSystem::Survives::everything, 0);
  ASSERT_EQ(disk->unlink(files_ending_with(fs, ".seg").at(0)), FileError{});
  Reopened after(*disk, world);
  ASSERT_TRUE(after.start());
  EXPECT_GT(after.log().damaged_count(), 0U);
  EXPECT_EQ(after.look().fresh, (std::vector<uint32_t>{7, 8}));
}

TEST_F(JournalFaults, ARecordOfAnotherVersionRefusesTheStart) {
  const std::string path = stop_with_six_messages();
  std::array<std::byte, kJournalHeadBytes> head{};
  auto file = fs.open(path, FileSystem::Open::write);
  ASSERT_TRUE(file && (*file)->pread(head, 0));
  head[19] = std::byte{kJournalVersion + 1};
  seal_journal_head(head.data(), JournalFileName::parse(path.substr(path.rfind('/') + 1))->seed, 0);
  const ByteSpan piece(head);
  ASSERT_EQ((*file)->pwritev({&piece, 1}, 0), FileError{});
  EXPECT_EQ(open_manual_store({.data_dir = "/d"}, fs).error(),
            make_error_code(StoreError::wrong_format));
}

}  // namespace
}  // namespace tarry
