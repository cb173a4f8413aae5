#include "storage/backup/backup_copy.h"

#include <gtest/gtest.h>

#include "support/faulty_file_system.h"

namespace tarry {
namespace {

class BackupCopy : public testing::Test {
 protected:
  BackupCopy() {
    EXPECT_FALSE(fs_.make_directory("/d"));
    const ByteSpan piece = as_bytes(content_);
    EXPECT_FALSE((*fs_.open("/d/from", FileSystem::Open::create))->pwritev({&piece, 1}, 0));
  }
  std::string copy(std::optional<uint64_t> bytes = std::nullopt) {
    const std::atomic<bool> cancel{false};
    BackupProgress progress;
    return BackupCopier(fs_, cancel).copy("/d/from", "/d/to", bytes, progress);
  }
  const std::string content_ =
      "first" + std::string(2'000'000, '\0') + "last" + std::string(9000, '\0');
  FaultyFileSystem fs_;
};

TEST_F(BackupCopy, WritesOnlyThePagesThatHoldData) {
  const uint64_t before = fs_.bytes_written();
  ASSERT_EQ(copy(), "");
  EXPECT_EQ(fs_.bytes_written() - before, 2 * 4096u);
  std::string copied(fs_.size_of("/d/to"), '?');
  ASSERT_TRUE((*fs_.open("/d/to", FileSystem::Open::read))
                  ->pread(std::as_writable_bytes(std::span(copied)), 0));
  EXPECT_TRUE(copied == content_);
}

TEST_F(BackupCopy, NoticesACopyThatReadsBackDifferently) {
  // A stray byte in a page that the copy leaves out stands for a disk that returns wrong data.
  const ByteSpan stray = as_bytes(std::string_view("?"));
  ASSERT_FALSE((*fs_.open("/d/to", FileSystem::Open::create))->pwritev({&stray, 1}, 50'000));
  EXPECT_EQ(copy(), "/d/to differs from /d/from after it was copied");
}

TEST_F(BackupCopy, DoesNotTakeAMissingEndForAHole) {
  EXPECT_EQ(copy(content_.size() + 1), "/d/from has become shorter since the backup began");
}

TEST_F(BackupCopy, NamesTheFileAndTheCauseOfAFailedCall) {
  for (const std::string failing : {"create", "write", "truncate", "sync"}) {
    fs_.set_fault([failing](const std::string& kind, const std::string&) {
      return kind == failing ? make_error_code(boost::system::errc::io_error) : FileError();
    });
    EXPECT_EQ(copy(), "cannot write /d/to: Input/output error") << failing;
  }
}

}  // namespace
}  // namespace tarry
