#include "storage/offline/restore.h"

#include "fault/storage/journal_world.h"
#include "storage/format/salvage.h"

namespace tarry {
namespace {

/// Sends a batch of eight messages to the segment's file, and shorter writes to the journal, where
/// they stay.
constexpr JournalSizes kLastingJournal{.write_bytes = 400, .file_bytes = 2000};

class Restore : public testing::Test {
 protected:
  Restore() { (void)set_log_level("off"); }

  /// Leaves eight messages, of which the first is settled and the second is delayed.
  void fill(bool in_parts = false) {
    ASSERT_FALSE(fs_.make_directory("/d"));
    ASSERT_FALSE(fs_.sync_directory("/"));
    ASSERT_TRUE(world_.start());
    for (uint32_t id = 1; id <= 4; ++id) world_.append(id);
    ASSERT_TRUE(world_.commit());
    world_.settle(world_.deliver());
    ASSERT_TRUE(world_.commit());
    std::set<std::string> failed;
    fs_.set_fault([&](const std::string& kind, const std::string& path) {
      const bool fails =
          in_parts && kind == "sync" && failed.insert(path.substr(path.size() - 3)).second;
      return fails ? make_error_code(boost::system::errc::io_error) : FileError();
    });
    for (uint32_t id = 5; id <= 8; ++id) world_.append(id);
    world_.park(world_.deliver(), 9000, 1);
    EXPECT_TRUE(world_.commit());
    fs_.set_fault({});
    world_.stop();
  }

  /// Starts, appends the messages up to `last_id` in one batch, and commits them.
  void start_with_journal(uint32_t last_id = 0) {
    world_.journal = kLastingJournal;
    ASSERT_TRUE(world_.start());
    ASSERT_FALSE(fs_.sync_directory("/"));
    append_up_to(last_id);
  }
  void append_up_to(uint32_t last_id) {
    for (size_t id = world_.promises.size() + 1; id <= last_id; ++id)
      world_.append(static_cast<uint32_t>(id));
    ASSERT_TRUE(world_.commit());
  }
  void settle_one_and_stop() {
    world_.settle(world_.deliver());
    ASSERT_TRUE(world_.commit());
    world_.stop();
  }

  /// Returns the texts of the reports, which must all have the `expected` outcome.
  static std::string restore(FaultyFileSystem& disk, RestoreOutcome expected) {
    std::string texts;
    restore_damaged_files(disk, "/d", [&](RestoreOutcome outcome, auto& path, auto& text) {
      EXPECT_EQ(outcome, expected) << path << ": " << text;
      texts += text;
    });
    return texts;
  }

  size_t set_aside(std::string_view ending, bool lose_header = false) {
    size_t count = 0;
    for (const std::string& path : fs_.all_files()) {
      if (!path.ends_with(ending)) continue;
      for (uint64_t at = 0; lose_header && at < kFileHeaderBytes; ++at) fs_.flip_byte(path, at);
      EXPECT_FALSE(fs_.rename(path, path + ".damaged"));
      EXPECT_FALSE(fs_.sync_directory(path.substr(0, path.rfind('/'))));
      ++count;
    }
    EXPECT_FALSE(Inventory::remove(fs_, "/d"));
    return count;
  }

  void finish_and_check(FaultyFileSystem& disk, bool start_between) {
    Reopened world(disk, world_);
    if (start_between) {
      ASSERT_TRUE(world.start());
      world.stop();
    }
    restore(disk, RestoreOutcome::restored);
    ASSERT_TRUE(world.start());
    world.check();
    EXPECT_EQ(world.log().damaged_count(), 0u);
  }

  void crash_at_every_call() {
    bool crashed = true;
    for (uint32_t call = 1; crashed && !HasFailure(); ++call) {
      auto disk = fs_.clone();
      disk->crash_at(call);
      restore_damaged_files(*disk, "/d", [](auto&&...) {});
      crashed = disk->crashed();
      for (auto way : FaultyFileSystem::kAllWays) {
        for (bool start_between : {false, true}) {
          SCOPED_TRACE(testing::Message() << "call " << call << ", way " << static_cast<int>(way)
                                          << ", start " << start_between);
          auto rebooted = disk->clone();
          rebooted->reboot(way, call);
          finish_and_check(*rebooted, start_between);
        }
      }
    }
  }

  FaultyFileSystem fs_;
  StorageWorld world_{fs_};
};

TEST_F(Restore, WholeFilesInSeveralParts) {
  fill(true);
  ASSERT_EQ(set_aside(".seg") + set_aside(".ack"), 4u);
  crash_at_every_call();
}

TEST_F(Restore, AllHeadersLost) {
  fill(true);
  ASSERT_EQ(set_aside(".seg", true) + set_aside(".ack", true), 4u);
  crash_at_every_call();
}

TEST_F(Restore, AnAckLogThatWasReplaced) {
  fill();
  ASSERT_EQ(set_aside(".ack"), 1u);
  ASSERT_TRUE(world_.start());
  world_.deliver();
  world_.park(world_.deliver(), 12'000, 2);
  world_.settle(world_.deliver());
  ASSERT_TRUE(world_.commit());
  world_.stop();
  crash_at_every_call();
}

TEST_F(Restore, AnAckLogThatTheJournalReplaced) {
  fill();
  ASSERT_EQ(set_aside(".ack"), 1u);
  start_with_journal();
  world_.deliver();
  world_.park(world_.deliver(), 12'000, 2);
  settle_one_and_stop();
  ASSERT_TRUE(files_ending_with(fs_, ".ack").empty());
  EXPECT_NE(restore(*fs_.clone(), RestoreOutcome::restored).find("merged"), std::string::npos);
  crash_at_every_call();
}

TEST_F(Restore, AnAckLogThatTheJournalContinues) {
  fill();
  start_with_journal();
  settle_one_and_stop();
  ASSERT_EQ(set_aside(".ack"), 1u);
  EXPECT_TRUE(restore(*fs_.clone(), RestoreOutcome::restored).starts_with("renamed"));
  crash_at_every_call();
}

TEST_F(Restore, TheJournalsOlderEventsDoNotOverruleARestoredAckLog) {
  start_with_journal(8);
  const StorageWorld::Out first = world_.deliver();
  world_.park(first, 9000, 1);
  ASSERT_TRUE(world_.commit());
  for (uint32_t counter = 2; counter <= 9; ++counter) world_.park(first, 12'000, counter);
  ASSERT_TRUE(world_.commit());
  world_.stop();
  ASSERT_EQ(set_aside(".ack"), 1u);
  start_with_journal();
  settle_one_and_stop();
  crash_at_every_call();
}

TEST_F(Restore, TheAckLogOfASegmentWithoutAFile) {
  start_with_journal(3);
  world_.stop();
  world_.journal = kNoJournal;
  ASSERT_TRUE(world_.start());
  settle_one_and_stop();
  ASSERT_TRUE(files_ending_with(fs_, ".seg").empty());
  ASSERT_EQ(set_aside(".ack"), 1u);
  crash_at_every_call();
}

TEST_F(Restore, ALostHeaderGetsTheIncarnationOfTheJournalsEvents) {
  start_with_journal(8);
  settle_one_and_stop();
  ASSERT_EQ(set_aside(".seg", true), 1u);
  crash_at_every_call();
}

TEST_F(Restore, ASegmentThatTheJournalContinues) {
  start_with_journal(8);
  append_up_to(10);
  settle_one_and_stop();
  ASSERT_EQ(set_aside(".seg"), 1u);
  finish_and_check(fs_, false);
}

TEST_F(Restore, ASegmentWaitsUntilTheJournalHasNoneOfItsRecords) {
  start_with_journal(8);
  append_up_to(9);
  world_.stop();
  ASSERT_EQ(set_aside(".seg"), 1u);
  start_with_journal();
  world_.stop();
  EXPECT_NE(restore(fs_, RestoreOutcome::left).find("try again"), std::string::npos);
  start_with_journal();
  world_.settle(world_.deliver());
  ASSERT_TRUE(world_.commit());
  for (int turn = 0; turn < 5; ++turn) world_.pass_time(1000);
  world_.stop();
  finish_and_check(fs_, false);
}

TEST_F(Restore, ANumberThatTheJournalUsesIsNotTaken) {
  fill();
  ASSERT_EQ(set_aside(".seg") + set_aside(".ack"), 2u);
  // A log that does not see those files gives the same number to a segment in the journal.
  ASSERT_FALSE(fs_.rename("/d/queues", "/d/hidden"));
  world_.promises.clear();
  start_with_journal(2);
  world_.stop();
  ASSERT_FALSE(fs_.remove_directory("/d/queues"));
  ASSERT_FALSE(fs_.rename("/d/hidden", "/d/queues"));
  EXPECT_NE(restore(fs_, RestoreOutcome::left).find("another segment"), std::string::npos);
  ASSERT_TRUE(world_.start());
  world_.check();
}

/// Returns a segment of equal records whose header is zeroed.
std::vector<std::byte> headless_segment(uint32_t seed, uint32_t count, ByteSpan body) {
  std::vector<std::byte> file(kFileHeaderBytes);
  RecordParts parts;
  parts.body = body;
  const uint32_t length = record_bytes(parts);
  for (uint32_t ordinal = 0; ordinal < count; ++ordinal) {
    file.resize(file.size() + length);
    encode_record(&file[file.size() - length], parts, ordinal, 1, length);
    seal_record(&file[file.size() - length], length, seed);
  }
  return file;
}

TEST(Salvage, ASeedNeedsASecondRecord) {
  EXPECT_EQ(solve_segment_seed(headless_segment(77, 1, as_bytes("body")), {}), std::nullopt);
  EXPECT_EQ(solve_segment_seed(headless_segment(77, 2, as_bytes("body")), {}), 77u);
}

TEST(Salvage, RecordsInsideABodyAreNotTaken) {
  auto file = headless_segment(77, 3, headless_segment(88, 3, as_bytes("body")));
  std::fill_n(file.begin(), kFileHeaderBytes + kHeadBytes, std::byte{0});
  EXPECT_EQ(solve_segment_seed(file, {}), 77u);
}

TEST(Salvage, TheFormerRecordsOfAReusedFileAreNotTaken) {
  auto file = headless_segment(88, 20, as_bytes("former"));
  const auto footer = missing_footer(file, 88);
  ASSERT_TRUE(footer);
  file.insert(file.end(), footer->bytes.begin(), footer->bytes.end() - kTrailerBytes);
  file.resize(file.size() + kTrailerBytes);
  const auto own = headless_segment(77, 3, as_bytes("own"));
  std::copy(own.begin(), own.end(), file.begin());
  EXPECT_EQ(solve_segment_seed(file, {}), 77u);
  std::fill_n(file.begin(), own.size(), std::byte{0});
  EXPECT_EQ(solve_segment_seed(file, {}), std::nullopt);
}

}  // namespace
}  // namespace tarry
