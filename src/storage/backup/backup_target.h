#pragma once

#include <string>

#include "storage/files/data_directory.h"
#include "tarrymq/storage/file_system.h"

namespace tarry {

/// Returns "cannot <action> <path>: <cause>", or "" if there is no error.
inline std::string cannot(const char* action, const std::string& path, const FileError& error) {
  return error ? std::string("cannot ") + action + " " + path + ": " + error.message() : "";
}

/// The directory that a backup is written to. It is called `<directory>.partial` until it is
/// complete. A crash at any point leaves it absent, empty, marked as incomplete, or complete.
///
/// A function that returns a string returns "" on success and an error line otherwise.
class BackupTarget {
 public:
  BackupTarget(FileSystem& files, std::string directory)
      : files_(files), directory_(std::move(directory)), partial_(directory_ + ".partial") {}

  /// The path to write the files to.
  const std::string& path() const { return partial_; }

  /// Checks that the directory is new, that its parent exists and that it is outside `data_dir`.
  std::string check(const std::string& data_dir) const;
  /// Creates the directory and marks it as incomplete.
  std::string create();
  /// Removes the mark and gives the directory its final name. Requires that everything in it is
  /// durable.
  std::string complete();
  /// Removes whatever the calls above have created. If that fails, it logs a warning.
  void discard();

 private:
  enum class State { absent, empty, marked, unmarked, renamed };

  std::string mark_path() const { return partial_ + "/" + kIncompleteBackupName; }
  FileError mark();
  FileError remove();

  FileSystem& files_;
  const std::string directory_, partial_;
  State state_ = State::absent;
};

}  // namespace tarry
