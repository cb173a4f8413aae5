#include "tarrymq/storage/replace_file.h"

namespace tarry {
namespace {

/// It passes over what it cannot open, such as lost+found. Whoever needs such a file reports it.
FileError sync_one_by_one(FileSystem& files, const std::string& directory) {
  const auto entries = files.list(directory);
  if (!entries) return {};
  for (const DirectoryEntry& entry : *entries) {
    const std::string path = directory + "/" + entry.name;
    if (entry.directory) {
      if (FileError error = sync_one_by_one(files, path)) return error;
    } else if (const auto file = files.open(path, FileSystem::Open::write)) {
      const FileError error = (*file)->sync_data();
      if (error && error != boost::system::errc::invalid_argument) return error;  // not for a pipe
    }
  }
  return files.sync_directory(directory);
}

}  // namespace

FileError sync_tree(FileSystem& files, const std::string& directory, const std::string& name) {
  const auto file = files.open(directory + "/" + name, FileSystem::Open::read);
  if (FileError error = file ? (*file)->sync_file_system() : file.error()) return error;
  if (files.syncfs_is_reliable(directory)) return {};
  // The directory may be new, and its parent may not be readable.
  (void)files.sync_directory(parent_directory(directory));
  return sync_one_by_one(files, directory);
}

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
