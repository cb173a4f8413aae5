#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <span>
#include <string>
#include <vector>

#include "tarrymq/runtime/bytes.h"
#include "tarrymq/runtime/result.h"

namespace tarry {

using FileError = boost::system::error_code;  // the system's; no error = done in full

inline bool is_absent(const FileError& error) {
  return error == boost::system::errc::no_such_file_or_directory;
}
/// Returns "cannot read PATH: CAUSE".
inline std::string read_failure_text(const std::string& path, const FileError& error) {
  return "cannot read " + path + ": " + error.message();
}

/// An open file. Reads may come from any thread at once; writes, syncs and truncations from one
/// thread at a time. Closed when destroyed (which syncs nothing).
class File {
 public:
  virtual ~File() = default;
  /// Fills `out` from `offset`; fewer bytes only at the end of the file.
  virtual Result<size_t> pread(std::span<std::byte> out, uint64_t offset) = 0;
  /// As pread(), but only what is in memory: may give fewer bytes, or
  /// `resource_unavailable_try_again` for none.
  virtual Result<size_t> pread_nowait(std::span<std::byte> out, uint64_t offset) = 0;
  /// Writes all pieces one behind the other at `offset`. After an error any part of them may have
  /// been written.
  [[nodiscard]] virtual FileError pwritev(std::span<const ByteSpan> pieces, uint64_t offset) = 0;
  /// Asks the kernel to begin writing, without waiting. A later sync_data() reports any error.
  virtual void start_sync() {}
  /// Asks the kernel to serve the next reads from the disk. This is only advice.
  virtual void drop_cached_pages() {}
  /// Asks the kernel to begin reading a range. This is only advice, and it may block.
  virtual void will_read(uint64_t /*offset*/, uint64_t /*bytes*/) {}
  /// fdatasync. After an error nothing is known about what was written since the last good one:
  /// never ask again.
  [[nodiscard]] virtual FileError sync_data() = 0;
  /// syncfs: everything in the file system that holds this file, if syncfs_is_reliable().
  [[nodiscard]] virtual FileError sync_file_system() = 0;
  [[nodiscard]] virtual FileError truncate(uint64_t size_bytes) = 0;
  /// Gives the blocks of a range back; it reads as zeros then, the size stays.
  /// operation_not_supported where files can have no holes.
  [[nodiscard]] virtual FileError punch(uint64_t offset, uint64_t bytes) = 0;
  virtual Result<uint64_t> size() = 0;
  /// A hole gives back only whole blocks of this size. It is 0 if the size is unknown.
  virtual uint64_t block_bytes() { return 0; }
};

/// Held until destroyed.
class FileLock {
 public:
  virtual ~FileLock() = default;
};

struct DirectoryEntry {
  std::string name;
  bool directory = false;
};

struct FileStatus {
  bool directory = false;
  uint64_t size_bytes = 0;
};

/// The calls through which the data directory and backups are read and written, so that tests can
/// fail or crash any of them. Only RocksDB makes its own. A new, changed or removed name is durable
/// after sync_directory() of the directory that holds it. Any thread may call.
class FileSystem {
 public:
  enum class Open { read, write, create };  // create: for reading and writing, made if missing
  virtual ~FileSystem() = default;
  virtual Result<std::unique_ptr<File>> open(const std::string& path, Open how) = 0;
  /// A missing file is an error: no_such_file_or_directory.
  [[nodiscard]] virtual FileError unlink(const std::string& path) = 0;
  [[nodiscard]] virtual FileError rename(const std::string& from, const std::string& to) = 0;
  /// Makes `to` a hard link to the file `from`.
  [[nodiscard]] virtual FileError link(const std::string& from, const std::string& to) = 0;
  /// Follows a symbolic link, unless its target is missing. It needs no descriptor.
  virtual Result<FileStatus> status(const std::string& path) = 0;
  /// Error file_exists if it is there.
  [[nodiscard]] virtual FileError make_directory(const std::string& path) = 0;
  [[nodiscard]] virtual FileError remove_directory(const std::string& path) = 0;
  /// Sorted by name. A missing directory: no_such_file_or_directory.
  virtual Result<std::vector<DirectoryEntry>> list(const std::string& path) = 0;
  [[nodiscard]] virtual FileError sync_directory(const std::string& path) = 0;
  /// False if File::sync_file_system() can succeed there although a write is not durable.
  virtual bool syncfs_is_reliable(const std::string& /*path*/) const { return true; }
  virtual Result<uint64_t> free_bytes(const std::string& path) = 0;
  /// Error resource_unavailable_try_again if another holds it.
  virtual Result<std::unique_ptr<FileLock>> lock(const std::string& path) = 0;
};

/// The machine's.
FileSystem& posix_file_system();
/// Whether syncfs makes everything durable or fails, in this release of Linux (such as
/// "5.4.0-42-generic") and on a file system of this type (as statfs gives it).
bool syncfs_is_reliable_on(const std::string& release, uint32_t type);
/// Returns why a data directory should not be on the file system of `path`, or "".
std::string file_system_warning(const std::string& path);

}  // namespace tarry
