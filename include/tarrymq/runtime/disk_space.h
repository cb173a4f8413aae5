#pragma once

#include <sys/statvfs.h>

#include <cstdint>

namespace tarry {

struct DiskSpace {
  uint64_t free_bytes = 0;  // for a process without privileges
  uint64_t total_bytes = 0;
};

/// The size and the free space of a file system that has no size. It is above every threshold of an
/// alarm, and a JSON number holds it exactly.
inline constexpr uint64_t kUnlimitedDiskBytes = (uint64_t{1} << 53) - 1;

/// A tmpfs with size=0, a ramfs and some FUSE file systems report no blocks, but they are not full.
inline DiskSpace disk_space_of(const struct statvfs& disk) {
  if (disk.f_blocks == 0) return {kUnlimitedDiskBytes, kUnlimitedDiskBytes};
  return {uint64_t{disk.f_bavail} * disk.f_frsize, uint64_t{disk.f_blocks} * disk.f_frsize};
}

}  // namespace tarry
