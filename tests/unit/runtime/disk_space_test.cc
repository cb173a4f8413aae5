#include "tarrymq/runtime/disk_space.h"

#include <gtest/gtest.h>

namespace tarry {
namespace {

TEST(DiskSpace, OnlyAFileSystemWithASizeCanBeFull) {
  struct statvfs disk {};
  disk.f_frsize = 4096;
  EXPECT_EQ(disk_space_of(disk).free_bytes, kUnlimitedDiskBytes);
  disk.f_blocks = 10;
  EXPECT_EQ(disk_space_of(disk).free_bytes, 0u);
  disk.f_bavail = 3;
  EXPECT_EQ(disk_space_of(disk).free_bytes, 12288u);
  EXPECT_EQ(disk_space_of(disk).total_bytes, 40960u);
}

}  // namespace
}  // namespace tarry
