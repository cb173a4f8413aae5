// Both RocksDB instances on a disk that fails, and starts that must not change a file.
#include <gtest/gtest.h>

#include <deque>
#include <thread>

#include "storage/rocksdb/definition_reader.h"
#include "storage/rocksdb/rocks_stores_db.h"
#include "support/faulty_file_system.h"
#include "support/rocks_files.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

using testing::IsSubstring;

/// The test plays the store thread.
class RocksErrors : public testing::Test {
 protected:
  RocksErrors() {
    (void)set_log_level("off");
    set_rocks_env(env_.get());
    EXPECT_FALSE(fs_.make_directory("/d"));
    EXPECT_FALSE(fs_.sync_directory("/"));
    options_.run = [this](Task task) { tasks_.push_back(std::move(task)); };
    options_.run_after = [this](std::chrono::milliseconds pause, Task task) {
      std::lock_guard lock(later_mutex_);
      pauses_.push_back(pause.count());
      later_.push_back(std::move(task));
    };
  }
  void TearDown() override {
    stop();
    set_rocks_env(nullptr);
  }
  /// Returns "" or the refusal.
  std::string open() {
    auto opened = open_rocks_stores(options_);
    if (!opened) return opened.error().text;
    stores_ = std::move(*opened);
    return {};
  }
  std::string start() {
    const std::string refusal = open();
    return refusal.empty() ? stores_.begin_writing() : refusal;
  }
  void stop() {
    stores_ = {};
    tasks_.clear();
    later_.clear();
  }
  void kill() {
    const auto as_it_is = fs_.clone();
    stop();
    as_it_is->copy_to(fs_);
  }
  void run_tasks() {
    while (!tasks_.empty()) {
      for (Task& task : std::exchange(tasks_, {})) task();
    }
  }
  void end_pauses() {
    {
      std::lock_guard lock(later_mutex_);
      for (Task& task : std::exchange(later_, {})) tasks_.push_back(std::move(task));
    }
    run_tasks();
  }
  bool pausing() {
    std::lock_guard lock(later_mutex_);
    return !later_.empty();
  }
  /// Waits until the flush has succeeded or something has failed.
  void try_flush(rocksdb::DB& db) {
    rocksdb::FlushOptions flush;
    flush.wait = false;
    flush.allow_write_stall = true;
    ASSERT_TRUE(db.Flush(flush).ok());
    for (uint64_t left = 1; left > 0 && !pausing(); std::this_thread::yield())
      ASSERT_TRUE(db.GetIntProperty(rocksdb::DB::Properties::kNumImmutableMemTable, &left));
  }
  void put(const std::string& key, size_t bytes = 100) {
    stores_.definitions->write({{{key, std::string(bytes, 'x')}}, {}}, [this] { ++confirmed_; });
    run_tasks();
  }
  std::string keys() {
    std::string all;
    for (const auto& [key, value] : stores_.definitions->read_all()) all += key;
    return all;
  }
  std::string log_path() const {
    std::string last;
    for (const std::string& path : fs_.all_files()) {
      if (path.starts_with("/d/db/0") && path.ends_with(".log")) last = std::max(last, path);
    }
    return last;
  }
  uint64_t log_bytes() const { return fs_.size_of(log_path()); }
  void make_hole(uint64_t begin, uint64_t end) {
    const std::vector<std::byte> zeros(end - begin);
    const ByteSpan piece(zeros);
    ASSERT_FALSE((*fs_.open(log_path(), FileSystem::Open::write))->pwritev({&piece, 1}, begin));
  }
  static FileError io_error() { return make_error_code(boost::system::errc::io_error); }
  static std::vector<DueItem> due_items(uint64_t due_ms) {
    DueEntry due;
    due.due_ms = due_ms;
    return {DueItem::pack(due, due_ms)};
  }

  FaultyFileSystem fs_;
  std::unique_ptr<rocksdb::Env> env_ = make_rocks_env(fs_);
  RocksOptions options_{"/d/db"};
  RocksStores stores_;
  std::mutex later_mutex_;  // RocksDB reports failures from its own threads
  std::deque<Task> tasks_, later_;
  std::vector<int64_t> pauses_;
  int confirmed_ = 0;
};

TEST_F(RocksErrors, NothingIsWrittenBeforeBeginWriting) {
  for (const std::string expected : {"", "a"}) {
    const uint64_t calls = fs_.calls();
    ASSERT_EQ(open(), "");
    EXPECT_EQ(keys(), expected);
    put("never");
    EXPECT_FALSE(stores_.definitions->next_queue_id());
    EXPECT_FALSE(static_cast<DueStoreCore&>(*stores_.due).table().put(1, due_items(1), true));
    run_tasks();
    stop();
    EXPECT_EQ(fs_.calls(), calls);

    ASSERT_EQ(open(), "");
    put("a");
    ASSERT_EQ(stores_.begin_writing(), "");
    run_tasks();
    kill();
  }
  EXPECT_EQ(confirmed_, 2);
}

TEST_F(RocksErrors, AFailedReadAtAnyPointOfAStartIsNotDamageAndLosesNothing) {
  ASSERT_EQ(start(), "");
  put("a");
  stop();  // "a" is in a table
  ASSERT_EQ(start(), "");
  put("b", 40'000);
  put("c");
  kill();  // the others are in the log
  const auto whole = fs_.clone();
  std::atomic<int> calls = 0;
  for (int bad = 0; bad <= calls; ++bad) {
    SCOPED_TRACE(bad);
    whole->copy_to(fs_);
    calls = 0;
    fs_.set_read_fault([&](auto&, const std::string& path) {
      const bool matters = !path.starts_with("/d/db/due") && !path.starts_with("/d/db/OPTIONS");
      return matters && calls++ == bad ? io_error() : FileError();
    });
    const std::string refusal = start();
    fs_.set_read_fault(nullptr);
    if (refusal.empty()) {
      EXPECT_EQ(keys(), "abc");
    } else {
      EXPECT_PRED_FORMAT2(IsSubstring, "IO error", refusal);
      for (const char* word : {"damaged", "orrupt"})
        EXPECT_PRED_FORMAT2(testing::IsNotSubstring, word, refusal);
    }
    stop();
    ASSERT_EQ(open(), "");
    EXPECT_EQ(keys(), "abc");
    stop();
  }
}

TEST_F(RocksErrors, AStartOnAFullDiskOpensBothDatabasesOnceThereIsRoom) {
  const auto alarm = std::make_shared<std::string>();
  options_.on_write_failure = [alarm](const std::string& why) { *alarm = why; };
  ASSERT_EQ(start(), "");
  put("a");
  kill();
  fs_.set_fault([](auto& kind, auto&) {
    return kind == "unlink" ? FileError()
                            : make_error_code(boost::system::errc::no_space_on_device);
  });
  ASSERT_EQ(start(), "");
  EXPECT_PRED_FORMAT2(IsSubstring, "No space left", *alarm);
  EXPECT_EQ(keys(), "a");
  end_pauses();
  fs_.set_fault(nullptr);
  end_pauses();
  EXPECT_EQ(*alarm, "");
  EXPECT_TRUE(static_cast<DueStoreCore&>(*stores_.due).table().put(1, due_items(1), true));
}

TEST_F(RocksErrors, AFailedReadAtTheStopDoesNotBecomeTheFingerprint) {
  ASSERT_EQ(start(), "");
  put("a");
  stores_.definitions.reset();
  fs_.set_read_fault([](auto&, auto&) { return io_error(); });
  EXPECT_EQ(stores_.fingerprint(), "");
  fs_.set_read_fault(nullptr);
  stop();
  options_.fingerprint = "unreadable:";  // as earlier releases stored it
  EXPECT_EQ(open(), "");
}

TEST_F(RocksErrors, ManyTablesAreReadWithinTheShareOfDescriptors) {
  constexpr uint64_t kTables = 40;
  options_.files_max = 48;
  fs_.limit_open_files(24);
  ASSERT_FALSE(fs_.make_directory("/d/db"));
  const auto db = *open_due_db(options_);
  const auto table = make_rocks_due_table(options_);
  table->attach(db);
  for (uint64_t due_ms = 1; due_ms <= kTables; ++due_ms) {
    ASSERT_TRUE(table->put(1, due_items(due_ms), true));
    ASSERT_TRUE(db->db->Flush({}).ok());
  }
  DuePage failed, page;
  fs_.set_read_fault([](auto&, auto&) { return io_error(); });
  EXPECT_FALSE(table->read(1, {}, UINT64_MAX, kTables, failed));
  EXPECT_PRED_FORMAT2(IsSubstring, "Input/output error", failed.failure);
  fs_.set_read_fault(nullptr);
  ASSERT_TRUE(table->read(1, {}, UINT64_MAX, kTables, page)) << page.failure;
  EXPECT_EQ(page.items.size(), kTables);
}

TEST_F(RocksErrors, AFailedWriteLeavesTheStoreThreadFreeAndPausesLongerEachTime) {
  ASSERT_EQ(start(), "");
  fs_.set_fault([](auto&, auto&) { return io_error(); });
  for (const char* key : {"a", "b", "c"}) put(key);
  for (int i = 0; i < 6; ++i) end_pauses();
  EXPECT_EQ(pauses_, (std::vector<int64_t>{50, 100, 200, 400, 800, 1600, 1600}));
  EXPECT_EQ(confirmed_, 0);
  fs_.set_fault(nullptr);
  end_pauses();
  EXPECT_EQ(confirmed_, 3);
  EXPECT_EQ(keys(), "abc");
}

TEST_F(RocksErrors, AFailedExpendableWriteRaisesTheAlarmOnlyIfSomebodyWaitsOrTheDiskIsFull) {
  const auto alarm = std::make_shared<std::string>();
  options_.on_write_failure = [alarm](const std::string& why) { *alarm = why; };
  ASSERT_EQ(start(), "");
  const auto fill_disk = [this] {
    fs_.set_fault(
        [](auto&, auto&) { return make_error_code(boost::system::errc::no_space_on_device); });
  };
  const std::vector<std::pair<std::string, std::function<void()>>> reasons = {
      {"a", [this] { put("z"); }},
      {"b", [this] { stores_.definitions->write({}, [] {}); }},
      {"c", [this] { EXPECT_FALSE(stores_.definitions->next_queue_id()); }},
      {"d", [this] { EXPECT_FALSE(stores_.snapshot()); }},
      {"e", fill_disk}};
  for (const auto& [key, give_reason] : reasons) {
    SCOPED_TRACE(key);
    fs_.set_fault([](auto&, auto&) { return io_error(); });
    stores_.definitions->write({.puts = {{key, "x"}}, .erases = {}, .is_expendable = true}, {});
    run_tasks();
    end_pauses();
    EXPECT_TRUE(pausing());
    EXPECT_EQ(*alarm, "");
    EXPECT_PRED_FORMAT2(IsSubstring, "Input/output error", stores_.checkpoint("/d/copy"));
    give_reason();
    end_pauses();
    EXPECT_NE(*alarm, "");
    fs_.set_fault(nullptr);
    end_pauses();
    EXPECT_EQ(*alarm, "");
  }
  EXPECT_EQ(keys(), "abcdez");
  EXPECT_PRED_FORMAT2(testing::IsNotSubstring, "at the moment", stores_.checkpoint("/d/copy"));
}

TEST_F(RocksErrors, AHoleInWhatWasNeverSyncedEndsTheLog) {
  options_.durability = Durability::os;
  ASSERT_EQ(start(), "");
  put("a");
  const uint64_t begin = log_bytes();
  for (const char* key : {"b", "c", "d"}) put(key);
  kill();
  make_hole(begin + 50, begin + 150);
  options_.durability = Durability::fsync;  // what counts is how the log was written
  ASSERT_EQ(start(), "");
  EXPECT_EQ(keys(), "a");
}

TEST_F(RocksErrors, AHoleThatRocksDbWouldSkipEndsTheLogToo) {
  constexpr uint64_t kBlockEnd = 32768, kRecordOverhead = 29;
  options_.durability = Durability::os;
  ASSERT_EQ(start(), "");
  put("a");
  const uint64_t begin = log_bytes();
  put("b", kBlockEnd - begin - kRecordOverhead);
  ASSERT_EQ(log_bytes(), kBlockEnd);
  put("c");
  kill();
  make_hole(begin, kBlockEnd);
  ASSERT_EQ(start(), "");
  EXPECT_EQ(keys(), "a");
  put("d");
  kill();
  ASSERT_EQ(start(), "");
  EXPECT_EQ(keys(), "ad");
}

TEST_F(RocksErrors, AHoleInALongLastRecordIsAccepted) {
  ASSERT_EQ(start(), "");
  put("a");
  put("b", 100'000);
  kill();
  make_hole(4096, 8192);
  ASSERT_EQ(start(), "");
  EXPECT_EQ(keys(), "a");
}

TEST_F(RocksErrors, AHoleInWhatWasSyncedIsRefused) {
  options_.durability = Durability::os;
  ASSERT_EQ(start(), "");
  put("a", 10'000);
  (void)stores_.definitions->next_queue_id();  // the reservation is always synced
  run_tasks();
  put("b");
  kill();
  make_hole(4096, 8192);
  EXPECT_PRED_FORMAT2(IsSubstring, log_path() + " is damaged at byte", open());
}

TEST_F(RocksErrors, ALogWithoutNotesIsJudgedByTheConfiguredDurability) {
  {
    const auto db = *open_definitions_db(options_, true);
    for (const char* key : {"da", "db", "dc"})
      ASSERT_TRUE(db->db->Put({}, key, std::string(4000, 'x')).ok());
  }
  make_hole(4096, 5120);
  EXPECT_PRED_FORMAT2(IsSubstring, "is damaged at byte", open());
  options_.durability = Durability::os;
  ASSERT_EQ(start(), "");
  EXPECT_EQ(keys(), "a");
}

TEST_F(RocksErrors, AnUnknownKeyIsRefused) {
  for (const char* key : {"x/new", "m/new"}) {
    ASSERT_TRUE((*open_definitions_db(options_, true))->db->Put({}, key, "").ok());
    const std::string refusal = open();
    for (const char* word : {"/d/db", key, "format version 1"})
      EXPECT_PRED_FORMAT2(IsSubstring, word, refusal);
  }
}

TEST_F(RocksErrors, AWriterWaitsForSlowFlushesButNotForFailingOnes) {
  ASSERT_FALSE(fs_.make_directory("/d/db"));
  const auto db = *open_due_db(options_);
  ASSERT_TRUE(
      db->db->SetOptions({{"write_buffer_size", "65536"}, {"arena_block_size", "4096"}}).ok());
  const auto table = make_rocks_due_table(options_);
  table->attach(db);
  uint64_t count = 0;
  ASSERT_TRUE(db->db->PauseBackgroundWork().ok());
  while (table->put(1, due_items(count), false)) ++count;
  fs_.set_fault([](auto&, auto&) { return io_error(); });
  ASSERT_TRUE(db->db->ContinueBackgroundWork().ok());
  while (table->put(1, due_items(count), true)) ++count;
  fs_.set_fault(nullptr);
  for (; !table->put(1, due_items(count), true); std::this_thread::yield()) end_pauses();
  DuePage page;
  ASSERT_TRUE(table->read(1, {}, UINT64_MAX, SIZE_MAX, page));
  EXPECT_EQ(page.items.size(), count + 1);
}

TEST_F(RocksErrors, TheDueTableComesBackAfterAnyFailedCallWithAllItsEntries) {
  ASSERT_FALSE(fs_.make_directory("/d/db"));
  std::atomic<int> calls = 0;
  for (int first_bad = 0; first_bad <= calls; ++first_bad) {
    SCOPED_TRACE(first_bad);
    const auto db = *open_due_db(options_);
    const auto table = make_rocks_due_table(options_);
    table->attach(db);
    ASSERT_TRUE(table->put(2, due_items(1), true));
    ASSERT_TRUE(db->db->Flush({}).ok());
    ASSERT_TRUE(db->db->CompactRange({}, nullptr, nullptr).ok());
    calls = 0;
    fs_.set_fault([&](auto&, auto&) { return calls++ < first_bad ? FileError() : io_error(); });
    size_t taken = 0;
    for (uint64_t due_ms = 1; due_ms <= 2; ++due_ms) {
      taken += table->put(1, due_items(due_ms), true);
      try_flush(*db->db);
      if (due_ms == 1) (void)table->erase(2, kDueKeyMax);
    }
    if (!pausing()) (void)db->db->CompactRange({}, nullptr, nullptr);  // it may fail
    taken += table->put(1, due_items(3), true);
    end_pauses();
    end_pauses();
    DuePage during, after;
    EXPECT_TRUE(table->read(1, {}, UINT64_MAX, 10, during));
    EXPECT_EQ(during.items.size(), taken);
    fs_.set_fault(nullptr);
    for (; pausing(); std::this_thread::yield()) end_pauses();
    ASSERT_TRUE(table->put(1, due_items(4), true));
    ASSERT_TRUE(db->db->Flush({}).ok());
    ASSERT_TRUE(table->read(1, {}, UINT64_MAX, 10, after));
    EXPECT_EQ(after.items.size(), taken + 1);
  }
}

}  // namespace
}  // namespace tarry
