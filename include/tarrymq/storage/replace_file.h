#pragma once

#include <functional>
#include <string>

#include "tarrymq/runtime/bytes.h"
#include "tarrymq/storage/file_system.h"

namespace tarry {

/// Creates or replaces the file at `path`. It writes `<path>.new`, syncs it, renames it and syncs
/// the directory, so the new content is durable when it succeeds. After an error or a power loss
/// the file has either its old or its new content. `<path>.new` may then remain, and the next call
/// overwrites it. It blocks.
[[nodiscard]] FileError replace_file(FileSystem& files, const std::string& path, ByteSpan content);

/// Does the same through the temporary file `draft`, which `write` fills. The draft may be in
/// another directory of the same file system.
[[nodiscard]] FileError replace_file(FileSystem& files, const std::string& path,
                                     const std::string& draft,
                                     const std::function<FileError(File&)>& write);

/// Makes everything in `directory` durable, which must hold a file called `name`. That takes one
/// call where syncfs is reliable, and one for each file and directory elsewhere.
[[nodiscard]] FileError sync_tree(FileSystem& files, const std::string& directory,
                                  const std::string& name);

/// Returns the directory that has to be synced to make the name `path` durable.
std::string parent_directory(const std::string& path);

}  // namespace tarry
