#pragma once

#include <cerrno>
#include <cstdint>
#include <set>
#include <string>
#include <system_error>
#include <vector>

#include "storage/format/record_codec.h"
#include "tarrymq/storage/file_system.h"

// Short sequences of calls to the file system, which block, and what their errors mean.

namespace tarry {

/// Why stored data cannot be used.
struct StoreFailure {
  FileError code;    // the system's, or StoreError::damaged or wrong_format
  std::string text;  // names the file and the cause
};

inline StoreFailure read_failure(const std::string& path, const FileError& error) {
  return {error, read_failure_text(path, error)};
}

/// Reports whether a call failed for lack of blocks, inodes or quota.
inline bool means_out_of_room(const FileError& error) {
  return error.value() == ENOSPC || error.value() == EDQUOT;
}

/// Does the same for an error line. RocksDB keeps only the text of many errors.
inline bool means_out_of_room(const std::string& failure) {
  return failure.find(std::generic_category().message(ENOSPC)) != std::string::npos ||
         failure.find(std::generic_category().message(EDQUOT)) != std::string::npos;
}

Result<std::vector<std::byte>> read_whole_file(FileSystem& files, const std::string& path);
/// A directory that does not exist is empty.
Result<std::vector<DirectoryEntry>> list_if_present(FileSystem& files, const std::string& path);
/// Makes `directory` and its missing parents below `root`. Each directory that gets a new name in
/// it is added to `to_sync`.
[[nodiscard]] FileError make_directories(FileSystem& files, const std::string& root,
                                         const std::string& directory,
                                         std::set<std::string>& to_sync);

[[nodiscard]] inline FileError write_at(File& file, ByteSpan bytes, uint64_t offset) {
  return file.pwritev({&bytes, 1}, offset);
}
[[nodiscard]] FileError write_file_header(File& file, const FileHeader& header);
/// At durability `os`, a file may have confirmed bytes that only the kernel holds. A sync that
/// fails may drop them, so they are written again. No other thread may write to the file meanwhile.
[[nodiscard]] FileError sync_without_losing(File& file);

/// Opens an existing file for writing, and returns `change(file)`.
template <class Change>
[[nodiscard]] FileError change_file(FileSystem& files, const std::string& path, Change change) {
  const auto file = files.open(path, FileSystem::Open::write);
  return file ? change(**file) : file.error();
}
/// Replaces the header of an existing file durably.
[[nodiscard]] FileError rewrite_file_header(FileSystem& files, const std::string& path,
                                            const FileHeader& header);
/// Renames the file to `path`.damaged, or to `path`.N.damaged if that name is taken.
[[nodiscard]] FileError rename_to_damaged(FileSystem& files, const std::string& path);
/// Copies a file of the data directory durably to an unused name in `originals/`, and returns that.
Result<std::string> copy_to_originals(FileSystem& files, const std::string& data_dir,
                                      const std::string& path);

}  // namespace tarry
