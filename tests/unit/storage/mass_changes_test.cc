// Work for many logs, segments or definitions is done in slices, and nobody waits for removals.
#include <future>

#include "storage/commit/chunk.h"
#include "storage/journal/journal_index.h"
#include "storage/rocksdb/rocks_stores.h"
#include "unit/storage/log_fixture.h"

namespace tarry {
namespace {

class MassChanges : public LogTest {
 public:
  ~MassChanges() override { logs_.clear(); }

 protected:
  static constexpr uint64_t kLongQueueSegments = 40;

  void open_logs_with_a_record(size_t count, bool durable) {
    RecordParts parts;
    parts.body = as_bytes("body");
    for (size_t i = 0; i < count; ++i) {
      logs_.push_back(open_log(std::to_string(i), durable));
      ASSERT_TRUE(logs_.back()->append(parts));
    }
  }
  /// Each record fills a segment.
  void fill_long_queue() {
    segment_bytes_ = 1U << 20;
    options_.durability = Durability::os;
    open();
    const std::string body(segment_bytes_, 'x');
    for (uint64_t i = 0; i < kLongQueueSegments; ++i) {
      append(body);
      commit();
    }
    append("last");
    commit();
    ASSERT_EQ(log_->segment_count(), kLongQueueSegments + 1);
  }

  std::vector<std::unique_ptr<MessageLog>> logs_;
};

TEST_F(MassChanges, IdleLogsAreVisitedInSlicesAndMayCloseMeanwhile) {
  constexpr size_t kLogs = 1500;
  start();
  open_logs_with_a_record(kLogs, false);
  turn();
  std::vector<int> visits(kLogs);
  for (size_t i = 0; i < kLogs; ++i) logs_[i]->set_size_watcher([&visits, i] { ++visits[i]; });
  clock_.advance_ms(200);
  turn();
  EXPECT_EQ(std::ranges::count(visits, 1), 512);
  for (size_t i = 0; i < kLogs; i += 3) logs_[i].reset();
  for (int i = 0; i < 5; ++i) {
    clock_.advance_ms(1);
    turn();
  }
  for (size_t i = 0; i < kLogs; ++i) {
    if (!logs_[i]) continue;
    ASSERT_EQ(visits[i], 1) << i;
  }
}

TEST_F(MassChanges, TransientLogsGetTheirFilesAFewAtATime) {
  constexpr size_t kLogs = 200;
  options_.tail_memory_bytes = kLogs / 2 * ChunkPool::kSmallest;
  start();
  const auto spilled = [&] {
    return std::ranges::count_if(logs_, [](const auto& log) { return log->disk_bytes() > 0; });
  };
  open_logs_with_a_record(kLogs, false);
  turn();
  EXPECT_TRUE(store_shard_->disk_is_behind());
  commit();
  EXPECT_LE(spilled(), 16);
  for (int tick = 0; tick < 40; ++tick) {
    clock_.advance_ms(200);
    settle_down();
  }
  EXPECT_FALSE(store_shard_->disk_is_behind());
  EXPECT_LE(store_->impl().tail_bytes, options_.tail_memory_bytes);
  for (const auto& log : logs_) log->destroy();
  settle_down();
  for (const auto& entry : std::filesystem::recursive_directory_iterator(dir_))
    EXPECT_NE(entry.path().extension(), ".seg");
}

TEST_F(MassChanges, ALongQueueLosesItsSegmentsAFewAtATimeAfterAPurge) {
  fill_long_queue();
  log_->purge();
  commit();
  EXPECT_EQ(log_->segment_count(), kLongQueueSegments + 1 - 16);
  append("after");
  EXPECT_EQ(drain(), std::vector<std::string>{"after"});
  for (int tick = 0; tick < 2; ++tick) {
    clock_.advance_ms(200);
    settle_down();
  }
  EXPECT_EQ(log_->segment_count(), 1U);
  EXPECT_LE(log_files().size(), 2U);
}

TEST_F(MassChanges, APurgeIsDurableBeforeAllOfItsSegmentsAreRemoved) {
  fill_long_queue();
  log_->purge();
  commit();
  ASSERT_GT(log_->segment_count(), 1U);
  kill_and_reopen();
  EXPECT_EQ(log_->fresh_count(), 0U);
  EXPECT_EQ(log_->damaged_count(), 0U);
  settle_down();
  EXPECT_EQ(log_->segment_count(), 0U);
}

TEST_F(MassChanges, DirectoriesAreRemovedInSlices) {
  constexpr uint64_t kQueues = 300;
  start();
  uint64_t removed = 0;
  for (uint64_t id = 1; id <= kQueues; ++id) {
    std::filesystem::create_directory(store_->queue_directory(QueueId{id}));
    store_->remove_queue_directory(QueueId{id}, [&removed] { ++removed; });
  }
  round();
  store_->impl().store_thread.run_queued();
  EXPECT_GT(store_->queue_directories()->size(), kQueues / 2);
  settle_down();
  EXPECT_TRUE(store_->queue_directories()->empty());
  EXPECT_EQ(removed, kQueues);
}

TEST_F(MassChanges, DefinitionsAreStoredWhileARemovalTakesItsTime) {
  std::promise<void> go_on, stored, removed;
  auto store = *Store::open({.data_dir = dir_ + "/data"}, files());
  const std::string directory = store->queue_directory(QueueId{1});
  std::filesystem::create_directory(directory);
  store->impl().on_removal_thread([&go_on] { go_on.get_future().wait(); });
  store->remove_queue_directory(QueueId{1}, [&removed] { removed.set_value(); });
  store->definitions().write({{{"key", "value"}}, {}}, [&stored] { stored.set_value(); });
  EXPECT_EQ(stored.get_future().wait_for(std::chrono::minutes(1)), std::future_status::ready);
  EXPECT_TRUE(std::filesystem::exists(directory));
  go_on.set_value();
  removed.get_future().wait();
  EXPECT_FALSE(std::filesystem::exists(directory));
}

TEST_F(MassChanges, ABacklogOfDefinitionsIsWrittenInOrderAndInSmallGroups) {
  constexpr size_t kBatches = 100;
  WorkerThread thread(WorkerThread::AtStop::finish, 0);
  size_t largest_group = 0, stored = 0;
  auto stores = *open_rocks_stores({
      .directory = dir_ + "/definitions",
      .run = std::bind_front(&WorkerThread::run, &thread),
      .on_written = [&](const std::string& group,
                        uint64_t) { largest_group = std::max(largest_group, group.size()); },
  });
  ASSERT_EQ(stores.begin_writing(), "");
  for (size_t i = 0; i < kBatches; ++i) {
    stores.definitions->write({{{std::to_string(i), std::string(10'000, 'x')}}, {}},
                              [&stored, i] { EXPECT_EQ(stored++, i); });
  }
  thread.run_queued();
  thread.run_queued();
  EXPECT_GT(stored, 0U);
  EXPECT_LT(largest_group, 300'000U);
  stores = {};  // a stop writes the rest
  EXPECT_EQ(stored, kBatches);
}

class OldestJournalFile : public testing::Test {
 protected:
  void add_file(uint32_t sequence) {
    index_.add_file(std::make_shared<JournalFile>(posix_file_system(), open_files_, "unused",
                                                  JournalFileName{sequence, 1}));
  }
  void apply(JournalKind kind, uint64_t queue_id) {
    index_.apply({.kind = kind,
                  .segment = {.queue_id = queue_id},
                  .offset = kFileHeaderBytes,
                  .payload_bytes = 10},
                 {index_.files().back()->name().sequence, 0});
  }

  std::shared_ptr<OpenFiles> open_files_ = std::make_shared<OpenFiles>(8);
  JournalIndex index_{1000};
};

TEST_F(OldestJournalFile, ItsSegmentsAreFoundInSteps) {
  add_file(1);
  for (uint64_t id = 1; id <= 30; ++id) apply(JournalKind::write, id);
  add_file(2);
  for (uint64_t id = 2; id <= 100; ++id) apply(JournalKind::write, id);
  for (int step = 0; step < 2; ++step) {
    EXPECT_TRUE(index_.segments_in_oldest_file(10).empty());
    EXPECT_FALSE(index_.oldest_file_is_dead());
  }
  EXPECT_EQ(index_.segments_in_oldest_file(10), std::vector{SegmentKey{.queue_id = 1}});
  apply(JournalKind::remove_queue, 1);
  EXPECT_TRUE(index_.segments_in_oldest_file(10).empty());
  EXPECT_TRUE(index_.oldest_file_is_dead());
  index_.drop_oldest_file();
  EXPECT_EQ(index_.segments_in_oldest_file().size(), 99U);
}

TEST_F(OldestJournalFile, ASegmentThatLeftItCountsAgainAfterANewWrite) {
  const auto owner = std::make_shared<SegmentFiles>(
      SegmentHome{posix_file_system(), open_files_, index_, LogPlace("unused", 1, 0)});
  index_.adopt(owner);
  add_file(1);
  apply(JournalKind::write, 1);
  apply(JournalKind::applied, 1);
  EXPECT_TRUE(index_.segments_in_oldest_file().empty());
  apply(JournalKind::write, 1);
  EXPECT_EQ(index_.segments_in_oldest_file(), std::vector{owner->key()});
}

}  // namespace
}  // namespace tarry
