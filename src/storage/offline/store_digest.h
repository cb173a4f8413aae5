#pragma once

#include <functional>
#include <string>

#include "tarrymq/storage/file_system.h"

namespace tarry {

/// Describes the content of a data directory in lines that do not depend on where the bytes lie,
/// so that the nodes of a cluster can be compared. It verifies every message, changes no file and
/// takes no lock. Returns "" or an error line.
std::string digest_segments(FileSystem& files, const std::string& data_dir,
                            const std::function<void(const std::string&)>& print);
/// Does the same for the definitions.
std::string digest_definitions(const std::string& data_dir,
                               const std::function<void(const std::string&)>& print);

}  // namespace tarry
