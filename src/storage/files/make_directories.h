#pragma once

#include <set>
#include <string>

#include "tarrymq/storage/file_system.h"

namespace tarry {

/// Makes `directory` and its missing parents below `root`. Each directory that gets a new name in
/// it is added to `to_sync`.
[[nodiscard]] inline FileError make_directories(FileSystem& files, const std::string& root,
                                                const std::string& directory,
                                                std::set<std::string>& to_sync) {
  for (size_t slash = root.size(); slash != std::string::npos;) {
    slash = directory.find('/', slash + 1);
    const std::string path = directory.substr(0, slash);
    const FileError error = files.make_directory(path);
    if (error && error != boost::system::errc::file_exists) return error;
    if (!error) to_sync.insert(path.substr(0, path.rfind('/')));
  }
  return {};
}

}  // namespace tarry
