#pragma once

#include <memory>
#include <string>

#include "tarrymq/storage/file_system.h"

namespace tarry {

// Nothing in these directories outlives a process.
inline constexpr const char* kTransientDirectory = "/transient";
inline constexpr const char* kSpareDirectory = "/spare";
inline constexpr const char* kBackupLinksDirectory = "/backup-links";

/// A backup contains an empty file of this name until it is complete. A start refuses a data
/// directory that has one.
inline constexpr const char* kIncompleteBackupName = "backup-incomplete";
inline constexpr const char* kCopyMarkName = "copy";
inline constexpr const char* kSetAsideDirectory = "/set-aside";
inline constexpr const char* kOriginalsDirectory = "/originals";

/// Creates and locks a data directory, and makes durable what a crashed process left in the kernel.
/// `why` is as for Store::open().
Result<std::unique_ptr<FileLock>> take_data_directory(const std::string& data_dir,
                                                      FileSystem& files, std::string* why);
/// A mark that stays only makes the next start careful, so a failure is ignored.
void remove_copy_mark(FileSystem& files, const std::string& data_dir);
/// Removes the directories in which nothing outlives a process.
void remove_leftovers(FileSystem& files, const std::string& data_dir);

}  // namespace tarry
