// A failed open or read is not damage, and neither is content that another version wrote.
#include <gmock/gmock.h>

#include "fault/storage/storage_world.h"
#include "storage/offline/inspect.h"

namespace tarry {
namespace {

using testing::AllOf;
using testing::HasSubstr;

/// A log with sealed segments, an open one, and records in every state.
class ReadErrors : public testing::Test {
 protected:
  static constexpr uint32_t kMessages = 30;

  void SetUp() override {
    (void)set_log_level("off");
    StorageWorld world(fs_);
    world.segment_bytes = 1024;
    ASSERT_TRUE(world.start());
    for (uint32_t id = 1; id <= kMessages; ++id) {
      const Origin origin{QueueId{9}, 0, 1, id};
      ASSERT_TRUE(world.append(id, 0, id == 2 ? &origin : nullptr));
      ASSERT_TRUE(world.commit());
    }
    world.settle(world.deliver());
    parked_ = world.deliver();
    world.park(parked_, 5000, 1);
    world.die(world.deliver());
    world.requeue(world.deliver(), 2);
    ASSERT_TRUE(world.commit());
    promises_ = world.promises;
  }

  std::vector<std::string> files_ending_in(const std::string& end) const {
    std::vector<std::string> paths = fs_.all_files();
    std::erase_if(paths, [&](const std::string& path) { return !path.ends_with(end); });
    return paths;
  }
  /// Fails the reading calls from the `first` on, until `last`.
  void fail_reads(FaultyFileSystem& disk, int first = 1, int last = INT32_MAX) {
    reads_ = 0;
    disk.set_read_fault([=, this](const std::string&, const std::string& path) -> FileError {
      if (!path.starts_with("/d/queues/") && path != "/d/inventory") return {};
      if (++reads_ < first || reads_ > last) return {};
      return make_error_code(boost::system::errc::io_error);
    });
  }
  /// Sets a byte of a file's first record or event, and corrects the checksum.
  static void rewrite_first(FaultyFileSystem& disk, const std::string& path, size_t at, int value) {
    const auto file = *disk.open(path, FileSystem::Open::write);
    std::vector<std::byte> bytes(disk.size_of(path));
    ASSERT_TRUE(file->pread(bytes, 0));
    FileHeader header;
    ASSERT_EQ(decode_file_header(bytes, header), HeaderCheck::good);
    std::byte* first = bytes.data() + kFileHeaderBytes;
    first[at] = static_cast<std::byte>(value);
    seal_record(first, load_le<uint32_t>(first + 4), checksum_seed(header.incarnation));
    const ByteSpan piece(bytes);
    ASSERT_FALSE(file->pwritev({&piece, 1}, 0));
  }
  /// Returns the calls that changed a file if the start was refused, and nothing if it was not.
  static std::optional<std::string> changes_of_refusal(FaultyFileSystem& disk) {
    std::string changes;
    disk.set_fault([&](const std::string& kind, const std::string& path) {
      if (kind != "syncfs") changes += kind + " " + path + "\n";
      return FileError{};
    });
    const bool started = StorageWorld(disk).start();
    disk.set_fault(nullptr);
    return started ? std::nullopt : std::optional(changes);
  }
  void expect_everything(FaultyFileSystem& disk) {
    disk.set_read_fault(nullptr);
    StorageWorld world(disk);
    world.promises = promises_;
    ASSERT_TRUE(world.start());
    EXPECT_EQ(world.log().recovered_origins().size(), 1u);
    world.check();
  }
  static size_t deliver_for_a_minute(StorageWorld& world) {
    size_t delivered = 0;
    for (int second = 0; second < 60; ++second) {
      while (world.deliver().there) ++delivered;
      world.pass_time(1000);
    }
    return delivered;
  }

  FaultyFileSystem fs_;
  std::map<uint32_t, Promise> promises_;
  StorageWorld::Out parked_;
  int reads_ = 0;
};

TEST_F(ReadErrors, AnErrorAtAnyCallRefusesTheStartAndChangesNothing) {
  // This header needs a repair, which a refused start must not make either.
  for (const uint64_t at : {2, 20}) fs_.flip_byte(files_ending_in(".seg")[0], at);
  for (int n = 1;; ++n) {
    SCOPED_TRACE(n);
    const auto disk = fs_.clone();
    fail_reads(*disk, n, n);
    const auto changes = changes_of_refusal(*disk);
    const bool hit = reads_ >= n;
    // The last calls belong to the repairs and to the stop. Their errors do not refuse a start.
    ASSERT_TRUE(changes || n > 25);
    ASSERT_EQ(changes.value_or(""), "");
    expect_everything(*disk);
    if (!hit) break;
  }
}

TEST_F(ReadErrors, ErrorsAtAnyReadLoseNothingButWhatIsDamaged) {
  fs_.flip_byte(files_ending_in(".seg")[1], 110);
  for (int n = 1; reads_ >= n - 1; ++n) {
    SCOPED_TRACE(n);
    const auto disk = fs_.clone();
    StorageWorld world(*disk);
    ASSERT_TRUE(world.start());
    fail_reads(*disk, n, n + 3);
    EXPECT_EQ(deliver_for_a_minute(world), kMessages - 4);
    Fetched fetched;
    for (int i = 0; i < 10 && world.read(parked_.position, fetched) != Fetch::ok; ++i)
      world.pass_time(5000);
    EXPECT_EQ(world.log().park_error(parked_.position), "why");
    EXPECT_EQ(world.log().damaged_count(), 1u);
    EXPECT_EQ(world.store().read_alarm(), "");
    disk->set_read_fault(nullptr);
  }
}

TEST_F(ReadErrors, TheAlarmNamesFileAndCauseAndThePauseGrows) {
  StorageWorld world(fs_);
  ASSERT_TRUE(world.start());
  fail_reads(fs_);
  EXPECT_EQ(deliver_for_a_minute(world), 0u);
  EXPECT_THAT(world.store().read_alarm(),
              AllOf(HasSubstr(files_ending_in(".seg")[0]), HasSubstr("Input/output error")));
  EXPECT_THAT(reads_, AllOf(testing::Gt(10), testing::Lt(20)));
  EXPECT_FALSE(world.store().disk_alarm());
  world.stop();
  expect_everything(fs_);
}

TEST_F(ReadErrors, APurgeOrADeletionEndsTheAlarm) {
  for (const bool purge : {true, false}) {
    const auto disk = fs_.clone();
    StorageWorld world(*disk);
    ASSERT_TRUE(world.start());
    fail_reads(*disk);
    EXPECT_FALSE(world.deliver().there);
    EXPECT_NE(world.store().read_alarm(), "");
    purge ? world.log().purge() : world.delete_log(0);
    world.pass_time(5000);
    EXPECT_EQ(world.store().read_alarm(), "");
  }
}

TEST_F(ReadErrors, AFileThatWasSetAsideIsNotOverwritten) {
  const std::string acks = files_ending_in(".ack")[0];
  ASSERT_FALSE(fs_.rename(files_ending_in(".seg")[0], acks + ".damaged"));
  ASSERT_TRUE(StorageWorld(fs_).start());
  EXPECT_EQ(files_ending_in(".damaged").size(), 2u);
}

TEST_F(ReadErrors, TheDumpLeavesOutASegmentThatIsBeingRemoved) {
  const std::string acks = files_ending_in(".ack")[0];
  ASSERT_FALSE(fs_.rename(acks, acks.substr(0, acks.rfind('.')) + ".gone"));
  EXPECT_EQ(inspect_log(fs_, acks.substr(0, acks.rfind('/'))).size(),
            files_ending_in(".seg").size() - 1);
}

TEST_F(ReadErrors, UnknownKindsAndFlagsRefuseTheStart) {
  const std::string open = files_ending_in(".seg").back(), acks = files_ending_in(".ack")[0];
  const std::pair<std::string, size_t> places[] = {{open, 12}, {open, 13}, {open, 15},
                                                   {acks, 8},  {acks, 9},  {acks, 11}};
  for (const auto& [path, at] : places) {
    SCOPED_TRACE(at);
    const auto disk = fs_.clone();
    rewrite_first(*disk, path, at, 9);
    EXPECT_EQ(changes_of_refusal(*disk), "");
    StorageWorld world(*disk);
    ASSERT_FALSE(world.start());
    EXPECT_THAT(world.store().unopened_log(),
                AllOf(HasSubstr(path), HasSubstr("format version 1")));
  }
}

TEST_F(ReadErrors, AnUnknownRecordInASealedSegmentIsKeptAndRaisesTheAlarm) {
  const std::string path = files_ending_in(".seg")[1];
  for (const size_t at : {12, 13}) {
    const auto disk = fs_.clone();
    rewrite_first(*disk, path, at, 9);
    StorageWorld world(*disk);
    ASSERT_TRUE(world.start());
    const size_t delivered = deliver_for_a_minute(world);
    EXPECT_THAT(world.store().read_alarm(), AllOf(HasSubstr(path), HasSubstr("format version 1")));
    rewrite_first(*disk, path, at, 1);
    EXPECT_EQ(delivered + deliver_for_a_minute(world), kMessages - 3);
    EXPECT_EQ(world.log().damaged_count(), 0u);
  }
}

}  // namespace
}  // namespace tarry
