// Data that is set aside ends up in one directory, wherever the move is interrupted.

#include <gtest/gtest.h>

#include "support/faulty_file_system.h"
#include "tarrymq/storage/replace_file.h"
#include "tarrymq/storage/replication.h"

namespace tarry {
namespace {

class SetAsideCrash : public ::testing::Test {
 protected:
  static std::vector<std::string> data_files() {
    return {"bodies/1", "clock", "definitions-and-index/CURRENT", "journal/1", "queues/1"};
  }
  static void fill(FaultyFileSystem& files) {
    for (const char* name : {"", "/bodies", "/definitions-and-index", "/journal", "/queues"})
      (void)files.make_directory(std::string("/data") + name);
    ASSERT_FALSE(files.sync_directory("/"));
    for (const std::string& name : data_files())
      ASSERT_FALSE(replace_file(files, "/data/" + name, as_bytes(name)));
    ASSERT_FALSE(files.sync_directory("/data"));
  }
  static void expect_all_data_in(const FaultyFileSystem& files, const std::string& directory) {
    const std::string prefix = directory + "/";
    EXPECT_TRUE(files.exists(prefix + "copy"));
    for (const std::string& name : data_files()) {
      EXPECT_TRUE(files.exists(prefix + name)) << name;
      EXPECT_FALSE(files.exists("/data/" + name)) << name;
    }
  }
};

TEST_F(SetAsideCrash, TheNextCallCompletesTheMove) {
  for (const auto how : FaultyFileSystem::kAllWays) {
    bool crashed = true;
    for (uint32_t call = 1; crashed; ++call) {
      SCOPED_TRACE(::testing::Message() << "way " << static_cast<int>(how) << ", call " << call);
      FaultyFileSystem files;
      fill(files);
      files.crash_at(call);
      (void)set_data_aside(files, "/data");
      crashed = files.crashed();
      files.reboot(how, call);
      const auto target = set_data_aside(files, "/data");
      ASSERT_TRUE(target) << target.error().text;
      ASSERT_EQ(*target, "/data/set-aside/1");
      files.reboot(FaultyFileSystem::Survives::nothing, call);
      expect_all_data_in(files, *target);
    }
  }
}

TEST_F(SetAsideCrash, DataThatWasWrittenAfterAnInterruptedMoveIsKeptApart) {
  FaultyFileSystem files;
  fill(files);
  files.set_fault([](const std::string& kind, const std::string& path) {
    const bool fails = kind == "rename" && path == "/data/bodies";
    return fails ? make_error_code(boost::system::errc::io_error) : FileError{};
  });
  ASSERT_FALSE(set_data_aside(files, "/data"));
  files.set_fault({});
  fill(files);
  const auto target = set_data_aside(files, "/data");
  ASSERT_TRUE(target) << target.error().text;
  EXPECT_EQ(*target, "/data/set-aside/2");
  expect_all_data_in(files, *target);
  EXPECT_TRUE(files.exists("/data/set-aside/1/queues/1"));
}

}  // namespace
}  // namespace tarry
