#pragma once

#include <cerrno>
#include <string>
#include <system_error>

#include "tarrymq/storage/file_system.h"

namespace tarry {

/// Reports whether a call failed for lack of blocks, inodes or quota.
inline bool means_out_of_room(const FileError& error) {
  return error.value() == ENOSPC || error.value() == EDQUOT;
}

/// Does the same for an error line. RocksDB keeps only the text of many errors.
inline bool means_out_of_room(const std::string& failure) {
  return failure.find(std::generic_category().message(ENOSPC)) != std::string::npos ||
         failure.find(std::generic_category().message(EDQUOT)) != std::string::npos;
}

}  // namespace tarry
