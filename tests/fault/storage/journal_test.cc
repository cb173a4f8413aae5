// Checks what the journal promises when nothing fails: few syncs, few files and a bounded size.
#include "fault/storage/journal_world.h"

namespace tarry {
namespace {

class JournalUse : public testing::Test {
 protected:
  JournalUse() { world.journal = {}; }
  void count_calls() {
    fs.set_fault([this](const std::string& kind, const std::string&) {
      ++calls[kind];
      return FileError{};
    });
  }
  uint64_t journal_bytes() {
    uint64_t bytes = 0;
    for (const std::string& path : fs.all_files())
      bytes += path.starts_with("/d/journal/") ? fs.size_of(path) : 0;
    return bytes;
  }
  void publish_and_consume(uint32_t id, size_t log) {
    ASSERT_TRUE(world.append(id, log) && world.commit());
    world.settle(world.deliver(log), log);
    world.turn(20);
  }

  std::map<std::string, int> calls;
  FaultyFileSystem fs;
  StorageWorld world{fs};
};

TEST_F(JournalUse, OneSyncCommitsAllQueues) {
  ASSERT_TRUE(world.start() && world.append(1) && world.commit());
  count_calls();
  const uint64_t size = journal_bytes();
  for (uint32_t log = 0; log < StorageWorld::kLogs; ++log) ASSERT_TRUE(world.append(2 + log, log));
  world.settle(world.deliver());
  ASSERT_TRUE(world.commit());
  EXPECT_EQ(calls, (std::map<std::string, int>{{"sync", 1}, {"write", 2}})) << "records and mark";
  EXPECT_EQ(journal_bytes(), size) << "the write needed new blocks";
}

TEST_F(JournalUse, ALargeWriteGoesStraightToItsSegment) {
  world.body_bytes = JournalSizes().write_bytes;
  ASSERT_TRUE(world.start() && world.append(1) && world.commit());
  EXPECT_EQ(files_ending_with(fs, ".seg").size(), 1U);
  EXPECT_TRUE(journal_of(world).segments().empty());
}

TEST_F(JournalUse, ConsumedAndIdleQueuesNeverGetFiles) {
  world.journal = {.write_bytes = 4000, .file_bytes = 4000, .kept_bytes = 16'000};
  world.segment_bytes = 1500;
  ASSERT_TRUE(world.start() && world.append(1) && world.commit());
  for (uint32_t id = 2; id < 2000; ++id) {
    publish_and_consume(id, 1);
    ASSERT_LT(journal_bytes(), 40'000U);
  }
  EXPECT_GT(oldest_journal_file(world), 51U);
  EXPECT_TRUE(fs.list("/d/queues")->empty());
  world.stop();
  ASSERT_TRUE(world.start());
  EXPECT_EQ(world.look().fresh, std::vector<uint32_t>{1});
}

TEST_F(JournalUse, ABacklogOfSmallWritesMovesToFiles) {
  world.journal = {.write_bytes = 4000, .file_bytes = 4000, .kept_bytes = 16'000};
  world.segment_bytes = 8000;
  ASSERT_TRUE(world.start());
  for (uint32_t id = 1; id <= 2000; ++id) {
    ASSERT_TRUE(world.append(id) && world.commit());
    ASSERT_LT(journal_bytes(), 45'000U);
  }
  EXPECT_GT(files_ending_with(fs, ".seg").size(), 15U);
  world.pass_time(500);
  world.pass_time(500);  // the log has let go of its memory by now
  world.check();
}

TEST_F(JournalUse, SegmentsStaySmallWhileConsumersKeepUp) {
  world.body_bytes = 2000;
  ASSERT_TRUE(world.start());
  uint64_t largest = 0;
  for (uint32_t id = 1; id <= 400; ++id) {
    publish_and_consume(id, 0);
    largest = std::max(largest, world.log().disk_bytes());
  }
  EXPECT_GT(largest, 32'000U);
  EXPECT_LT(largest, 70'000U);
}

TEST_F(JournalUse, ItShrinksWhenSpaceIsScarce) {
  world.body_bytes = 20'000;
  ASSERT_TRUE(world.start() && world.append(1) && world.commit());
  for (uint32_t id = 2; id < 300; ++id) {
    publish_and_consume(id, 1);
    world.pass_time(250);
  }
  ASSERT_GT(journal_bytes(), 5'000'000U);
  fs.set_free_bytes(60'000'000);
  world.store().impl().barrier->check_free_space();
  for (int i = 0; i < 10; ++i) world.pass_time(250);
  EXPECT_LT(journal_bytes() - fs.size_of("/d/journal/reserve"), 200'000U);
  EXPECT_EQ(world.look().fresh, std::vector<uint32_t>{1});
}

TEST_F(JournalUse, ItShrinksWhenItIsQuietAndThenWritesNothing) {
  world.body_bytes = 20'000;
  ASSERT_TRUE(world.start() && world.append(1) && world.commit());
  const auto pass_a_second = [this] {
    world.store().impl().barrier->each_second();
    for (int i = 0; i < 4; ++i) world.pass_time(250);
  };
  for (uint32_t id = 2; id < 3000; ++id) {
    publish_and_consume(id, 1);
    if (id % 20 == 0) pass_a_second();
  }
  ASSERT_GT(journal_bytes(), 40'000'000U) << "a busy journal has shrunk";
  for (int second = 0; second < 10; ++second) pass_a_second();
  EXPECT_LE(journal_bytes(), uint64_t{3} << 20);
  count_calls();
  for (int second = 0; second < 100; ++second) pass_a_second();
  EXPECT_EQ(calls, (std::map<std::string, int>{}));
  EXPECT_EQ(world.look().fresh, std::vector<uint32_t>{1});
}

TEST_F(JournalUse, SpaceIsReclaimedInASegmentWhoseFooterIsInTheJournal) {
  world.body_bytes = 1000;
  world.segment_bytes = 100'000;
  ASSERT_TRUE(world.start());
  for (uint32_t id = 1; id <= 100; ++id) {
    ASSERT_TRUE(world.append(id));
    if (id >= 80) {
      ASSERT_TRUE(world.commit());
    }
  }
  world.park(world.deliver(), 9000, 1);
  for (int i = 1; i < 100; ++i) world.settle(world.deliver());
  ASSERT_TRUE(world.commit());
  for (int i = 0; i < 8; ++i) world.pass_time(250);
  EXPECT_GT(fs.bytes_punched(), 80'000U);
  world.stop();
  ASSERT_TRUE(world.start());
  world.check();
}

TEST_F(JournalUse, AStartNeedsOneReadAndNoListingForASmallQueue) {
  ASSERT_TRUE(world.start());
  for (uint32_t i = 0; i < StorageWorld::kLogs; ++i) ASSERT_TRUE(world.append(i + 1, i));
  ASSERT_TRUE(world.commit());
  std::map<std::string, size_t> reads;
  world.on_opened = [&](Store& store) {
    ASSERT_TRUE(store.queue_directories());
    fs.set_read_fault([&](const std::string& kind, const std::string& path) {
      if (path.starts_with("/d/queues/") || path.ends_with(".jnl")) ++reads[kind];
      return FileError{};
    });
  };
  for (const char* segments : {"open", "sealed"}) {
    world.stop();
    reads.clear();
    ASSERT_TRUE(world.start());
    fs.set_read_fault({});
    EXPECT_EQ(reads["read"], StorageWorld::kLogs) << segments;
    EXPECT_EQ(reads["list"], 0U) << segments;
    world.pass_time(1);
  }
  for (uint32_t i = 0; i < StorageWorld::kLogs; ++i)
    EXPECT_EQ(world.look(i).fresh, std::vector{i + 1});
}

TEST_F(JournalUse, ADeletedQueueIsForgottenBeforeItsTombstoneMayGo) {
  ASSERT_TRUE(world.start() && world.append(1) && world.append(2, 1) && world.commit());
  world.stop();
  world.deleted.insert(1);
  ASSERT_TRUE(world.start());
  EXPECT_EQ(*world.store().queue_directories(), (std::vector{QueueId{1}, QueueId{2}}));
  std::unique_ptr<FaultyFileSystem> disk;
  world.store().remove_queue_directory(QueueId{2}, [&] { disk = fs.clone(); });
  for (int i = 0; i < 4; ++i) world.pass_time(1);
  ASSERT_TRUE(disk);
  disk->reboot(FaultyFileSystem::Survives::nothing, 0);
  Reopened after(*disk, world);
  ASSERT_TRUE(after.start());
  EXPECT_EQ(*after.store().queue_directories(), std::vector{QueueId{1}});
}

TEST_F(JournalUse, ALargeWriteGoesOnlyToItsFile) {
  ASSERT_TRUE(world.start() && world.append(1) && world.commit());
  const JournalPosition end = journal_of(world).end();
  world.body_bytes = world.journal.write_bytes;
  ASSERT_TRUE(world.append(2, 1) && world.commit());
  world.round();
  EXPECT_EQ(journal_of(world).end(), end);
}

}  // namespace
}  // namespace tarry
