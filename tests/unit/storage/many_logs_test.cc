// Many more logs than descriptors: they are written, synced, recovered and read in batches.
#include <linux/magic.h>

#include "support/faulty_file_system.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/replace_file.h"
#include "unit/storage/log_fixture.h"

namespace tarry {
namespace {

using Syncfs = FaultyFileSystem::Syncfs;

class ManyLogs : public LogTest {
 protected:
  static constexpr size_t kLogCount = 100;

  ManyLogs() {
    (void)set_log_level("off");
    options_.defer_writing = true;
  }
  void TearDown() override {
    close_all();
    (void)set_log_level("info");
  }
  FileSystem& files() override { return *disk_; }

  /// Begins on an empty disk that refuses more than the budget and one short-lived descriptor.
  void begin(size_t files_max, Syncfs syncfs = Syncfs::reliable) {
    close_all();
    disk_ = std::make_unique<FaultyFileSystem>();
    disk_->set_syncfs(syncfs);
    options_.segment_files_max = files_max;
    disk_->limit_open_files(files_max + 1);
    open_all();
  }
  void open_all() {
    start();
    for (size_t i = 0; i < kLogCount; ++i) logs_.push_back(open_log(std::to_string(i)));
    ASSERT_EQ(store_->begin_writing(), "");
  }
  void close_all() {
    logs_.clear();
    stop();
  }
  void append_to_each() {
    RecordParts parts;
    parts.persistent = true;
    parts.body = as_bytes("kept");
    for (auto& log : logs_) ASSERT_TRUE(log->append(parts));
  }
  void cut_the_power() {
    disk_->crash_at(1);
    close_all();
    disk_->reboot(FaultyFileSystem::Survives::nothing, 0);
  }
  void expect_one_in_each() {
    open_all();
    Fetched fetched;
    for (auto& log : logs_) ASSERT_EQ(log->peek(fetched), Fetch::pending);  // all read at once
    settle_down();
    for (auto& log : logs_) {
      ASSERT_EQ(log->fresh_count(), 1u);
      ASSERT_EQ(log->peek(fetched), Fetch::ok) << store_->read_alarm();
      ASSERT_EQ(as_text(fetched.record.body.bytes()), "kept");
    }
  }
  /// Fails the calls of this kind from the `first` to the `last`.
  void fail(const std::string& kind, int first, int last) {
    calls_ = 0;
    disk_->set_fault([=, this](const std::string& called, const std::string&) -> FileError {
      if (called != kind || ++calls_ < first || calls_ > last) return {};
      return make_error_code(boost::system::errc::io_error);
    });
  }

  std::unique_ptr<FaultyFileSystem> disk_;
  std::vector<std::unique_ptr<MessageLog>> logs_;
  int calls_ = 0;
};

TEST_F(ManyLogs, StayWithinTheirDescriptors) {
  for (const Syncfs syncfs : {Syncfs::reliable, Syncfs::hides_errors, Syncfs::does_nothing}) {
    begin(16, syncfs);
    store_->on_disk_alarm([](bool, const std::string& why) { ADD_FAILURE() << why; });
    append_to_each();
    commit();
    cut_the_power();
    expect_one_in_each();
  }
}

TEST_F(ManyLogs, LoseNothingWhenSyncfsFails) {
  for (const Syncfs syncfs : {Syncfs::reliable, Syncfs::hides_errors, Syncfs::does_nothing}) {
    begin(160, syncfs);
    fail("syncfs", 1, 2);
    append_to_each();
    commit();
    EXPECT_GT(calls_, 2);
    cut_the_power();
    expect_one_in_each();
  }
}

TEST_F(ManyLogs, LoseNothingToACrashWhileAStartSealsThem) {
  begin(160);
  append_to_each();
  commit();
  cut_the_power();
  const auto unsealed = disk_->clone();
  for (const auto way : FaultyFileSystem::kAllWays) {
    for (const uint64_t call : {kLogCount / 2, kLogCount + 2}) {
      disk_ = unsealed->clone();
      disk_->crash_at(call);
      open_all();
      ASSERT_TRUE(disk_->crashed());
      close_all();
      disk_->reboot(way, 1);
      expect_one_in_each();
      close_all();
    }
  }
}

TEST_F(ManyLogs, ASegmentMayHaveMorePartsThanThereAreDescriptors) {
  begin(16);
  log_ = open_log("parts");
  for (int i = 0; i < 40; ++i) {
    append("first");
    commit();
    fail("sync", 1, 1);
    append("second");
    commit();
  }
  cut_the_power();
  start();
  log_ = open_log("parts");
  ASSERT_TRUE(log_);
  EXPECT_EQ(drain().size(), 80u);
}

TEST(SyncTree, SyncsEachFileAndNameWhereSyncfsDoesNothing) {
  FaultyFileSystem disk;
  disk.set_syncfs(Syncfs::does_nothing);
  const ByteSpan content = as_bytes("kept");
  for (const std::string directory : {"/top", "/top/below"}) {
    ASSERT_FALSE(disk.make_directory(directory));
    ASSERT_FALSE(
        (*disk.open(directory + "/a", FileSystem::Open::create))->pwritev({&content, 1}, 0));
  }
  ASSERT_FALSE(sync_tree(disk, "/top", "a"));
  disk.reboot(FaultyFileSystem::Survives::nothing, 0);
  const auto status = disk.status("/top/below/a");
  EXPECT_TRUE(status && status->size_bytes == content.size());
}

TEST(SyncfsTrust, NeedsLinux5_17AndAKnownFileSystem) {
  for (const char* old : {"3.10.0-1160.el7", "5.4.0-42-generic", "5.8.0", "5.16.20", "5", ""})
    EXPECT_FALSE(syncfs_is_reliable_on(old, EXT4_SUPER_MAGIC)) << old;
  for (const char* recent : {"5.17.0", "6.1.0-8-amd64", "10.0"})
    EXPECT_TRUE(syncfs_is_reliable_on(recent, XFS_SUPER_MAGIC)) << recent;
  for (const int other : {FUSE_SUPER_MAGIC, OVERLAYFS_SUPER_MAGIC, NFS_SUPER_MAGIC, 0x2fc12fc1, 0})
    EXPECT_FALSE(syncfs_is_reliable_on("6.1.0", static_cast<uint32_t>(other))) << other;
}

}  // namespace
}  // namespace tarry
