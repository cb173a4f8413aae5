#include "tarrymq/storage/replace_file.h"

namespace tarry {

FileError replace_file(FileSystem& files, const std::string& path, ByteSpan content) {
  return replace_file(files, path, path + ".new", [&](File& file) {
    return file.pwritev({&content, 1}, 0);
  });
}

FileError replace_file(FileSystem& files, const std::string& path, const std::string& draft,
                       const std::function<FileError(File&)>& write) {
  auto file = files.open(draft, FileSystem::Open::create);
  if (!file) return file.error();
  if (FileError error = (*file)->truncate(0)) return error;
  if (FileError error = write(**file)) return error;
  if (FileError error = (*file)->sync_data()) return error;
  file->reset();  // syncing a directory needs a descriptor, and there may be no other
  if (FileError error = files.rename(draft, path)) return error;
  const std::string directory = parent_directory(path), draft_directory = parent_directory(draft);
  if (FileError error = files.sync_directory(directory)) return error;
  return draft_directory == directory ? FileError() : files.sync_directory(draft_directory);
}

std::string parent_directory(const std::string& path) {
  const size_t slash = path.rfind('/');
  if (slash == std::string::npos) return ".";
  return slash == 0 ? "/" : path.substr(0, slash);
}

}  // namespace tarry
