#pragma once

#include <cstdint>
#include <string>

#include "tarrymq/runtime/result.h"
#include "tarrymq/storage/file_system.h"

// What a process that is not a node needs to know about a member's data directory. All calls block,
// and all texts are lines for the operator.

namespace tarry::cluster {

/// Returns "" if a broker without cluster settings may use the directory, or the reason why not.
std::string check_standalone(FileSystem& files, const std::string& data_dir);

/// Returns sentences that say how far a member's data goes, or "" if that is not known.
std::string describe_member(FileSystem& files, const std::string& data_dir);

/// Returns the format that the cluster of a member uses, or 0 if the directory is no member's.
Result<uint32_t, std::string> format_of_cluster(FileSystem& files, const std::string& data_dir);

/// Makes a member's directory an ordinary one with the same data, and reports whether it was a
/// member's. It fails while a broker uses the directory.
Result<bool, std::string> leave_cluster(FileSystem& files, const std::string& data_dir);

}  // namespace tarry::cluster
