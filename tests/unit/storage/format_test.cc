#include <gtest/gtest.h>
#include <rocksdb/db.h>
#include <unistd.h>

#include <array>
#include <chrono>
#include <filesystem>
#include <thread>

#include "storage/format/record_codec.h"
#include "storage/format/segment_index.h"
#include "storage/store_impl.h"
#include "support/manual_clock.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/storage/file_system.h"
#include "tarrymq/storage/replication.h"
#include "tarrymq/storage/store.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

TEST(StoreFormat, ASkipOfMoreRecordsThanItsBytesCanHoldIsDamage) {
  std::array<std::byte, kHeadBytes> bytes;
  encode_skip(bytes.data(), 5, 3, 3 * kHeadBytes, 1);
  EXPECT_TRUE(check_record(bytes, 1));
  encode_skip(bytes.data(), 5, 4, 4 * kHeadBytes - 1, 1);
  EXPECT_FALSE(check_record(bytes, 1));
}

TEST(StoreFormat, ATrailerOfMoreRecordsThanTheSegmentCanHoldIsDamaged) {
  constexpr uint32_t kCount = 5, kEnd = kCount * kHeadBytes;
  for (const uint32_t end : {kEnd, kEnd - 1}) {
    SegmentIndex index;
    index.add_skip(kCount, kEnd);
    const std::vector<std::byte> footer = index.footer(end, 7);
    const auto trailer = ByteSpan(footer).last(kTrailerBytes);
    EXPECT_EQ(decode_trailer(trailer, checksum_seed(7)).has_value(), end == kEnd);
  }
}

TEST(StoreFormat, DefinitionsOfAnotherFormatAreRefusedWithWordsAndLeftAlone) {
  std::string pattern = (std::filesystem::temp_directory_path() / "tarry-format-XXXXXX").string();
  const std::string directory = ::mkdtemp(pattern.data());
  StoreOptions options;
  options.data_dir = directory + "/data";
  ASSERT_TRUE(Store::open(options, posix_file_system()));  // and closed
  // As a later program would leave it; what its clean stop said of the definitions goes with the
  // test.
  std::filesystem::remove(options.data_dir + "/inventory");
  const auto with_database = [&](auto act) {
    std::conditional_t<(ROCKSDB_MAJOR >= 10), std::unique_ptr<rocksdb::DB>, rocksdb::DB*> opened{};
    ASSERT_TRUE(rocksdb::DB::Open({}, options.data_dir + "/definitions-and-index", &opened).ok());
    const std::unique_ptr<rocksdb::DB> db(std::move(opened));
    act(*db);
  };
  with_database([](rocksdb::DB& db) { ASSERT_TRUE(db.Put({}, "m/format", "2").ok()); });
  std::string why;
  const auto refused = Store::open(options, posix_file_system(), &why);
  ASSERT_FALSE(refused);
  EXPECT_EQ(refused.error(), make_error_code(StoreError::wrong_format));
  EXPECT_NE(why.find("another version of TarryMQ"), std::string::npos) << why;
  with_database([](rocksdb::DB& db) {
    std::string format;
    ASSERT_TRUE(db.Get({}, "m/format", &format).ok());
    EXPECT_EQ(format, "2");
    ASSERT_TRUE(db.Put({}, "m/format", "1").ok());
  });
  EXPECT_TRUE(Store::open(options, posix_file_system()));
  with_database([](rocksdb::DB& db) {
    std::string format;
    ASSERT_TRUE(db.Get({}, "m/format", &format).ok());
    EXPECT_EQ(format, "3") << "older releases would open the directory and miss the journal";
  });
  std::filesystem::remove_all(directory);
}

TEST(StoreFormat, AChangeOfTheDefinitionsAddsOnlyALeadersStampToTheJournal) {
  using std::chrono::steady_clock;
  std::string pattern = (std::filesystem::temp_directory_path() / "tarry-format-XXXXXX").string();
  const std::string directory = ::mkdtemp(pattern.data());
  const DefinitionBatch change{.puts = {{"a key", "a value"}}, .erases = {}};
  const StoreOptions options{.data_dir = directory + "/data", .defer_writing = true};
  {
    const auto alone = Store::open(options, posix_file_system());
    ASSERT_TRUE(alone && (*alone)->begin_writing().empty());
    (*alone)->definitions().write_and_wait(change);
  }
  EXPECT_FALSE(std::filesystem::exists(options.data_dir + kJournalDirectory));
  {
    const ManualClock clock;
    const auto leader = Store::open(options, posix_file_system());
    ASSERT_TRUE(leader);
    replicate(**leader, {.clock = &clock});
    ASSERT_EQ((*leader)->begin_writing(), "");
    const JournalIndex& journal = (*leader)->impl().barrier->journal().index();
    const auto deadline = steady_clock::now() + std::chrono::minutes(1);
    for (int i = 0; i < 3; ++i) {
      const JournalPosition end = journal.end();
      (*leader)->definitions().write_and_wait(change);
      while (journal.end() == end && steady_clock::now() < deadline) std::this_thread::yield();
      ASSERT_GT(journal.end(), end) << "no stamp covers the change";
    }
  }
  std::filesystem::remove_all(directory);
}

}  // namespace
}  // namespace tarry
