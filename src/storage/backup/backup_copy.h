#pragma once

#include <atomic>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/storage/backup.h"
#include "tarrymq/storage/file_system.h"

namespace tarry {

/// Returns "cannot <action> <path>: <cause>", or "" if there is no error.
inline std::string cannot(const char* action, const std::string& path, const FileError& error) {
  return error ? std::string("cannot ") + action + " " + path + ": " + error.message() : "";
}

/// Copies the files of a backup and checks each copy. It has at most two files open.
///
/// It reads every byte and finds holes by their zeros. SEEK_DATA and copy_file_range would be
/// faster, but some versions of ZFS treat recently written data as a hole in both.
class BackupCopier {
 public:
  BackupCopier(FileSystem& files, const std::atomic<bool>& cancel)
      : files_(files), cancel_(cancel), buffer_(1u << 20) {}

  /// Copies the first `bytes` bytes, or all, to a new file, syncs it, and reads it back. Returns ""
  /// or a line that names the file and the cause.
  std::string copy(const std::string& from, const std::string& to, std::optional<uint64_t> bytes,
                   BackupProgress& progress);

 private:
  struct Digest {
    uint64_t bytes = 0;
    uint32_t sum = 0;
    bool operator==(const Digest&) const = default;
  };
  /// Reads a file in pieces and calls `use(piece, offset)`, which returns "" or an error line.
  template <class Use>
  Result<Digest, std::string> read(const std::string& path, std::optional<uint64_t> bytes, Use use);

  FileSystem& files_;
  const std::atomic<bool>& cancel_;
  std::vector<std::byte> buffer_;
};

}  // namespace tarry
