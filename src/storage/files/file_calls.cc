#include "storage/files/file_calls.h"

#include <algorithm>
#include <array>

#include "storage/files/data_directory.h"
#include "tarrymq/storage/replace_file.h"

namespace tarry {

Result<std::vector<std::byte>> read_whole_file(FileSystem& files, const std::string& path) {
  const auto file = files.open(path, FileSystem::Open::read);
  if (!file) return file.error();
  const auto size = (*file)->size();
  if (!size) return size.error();
  std::vector<std::byte> bytes(*size);
  const auto read = (*file)->pread(bytes, 0);
  if (!read) return read.error();
  bytes.resize(*read);
  return bytes;
}

Result<std::vector<DirectoryEntry>> list_if_present(FileSystem& files, const std::string& path) {
  auto entries = files.list(path);
  if (is_absent(entries.error())) entries = {};
  return entries;
}

FileError make_directories(FileSystem& files, const std::string& root, const std::string& directory,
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

FileError sync_without_losing(File& file) {
  constexpr uint64_t kUnsyncedBytesMax = uint64_t{32} << 20;
  const auto size = file.size();
  if (!size) return size.error();
  std::vector<std::byte> bytes(std::min(*size, kUnsyncedBytesMax));
  const uint64_t offset = *size - bytes.size();
  if (const auto read = file.pread(bytes, offset); !read) return read.error();
  const FileError error = file.sync_data();
  const ByteSpan again(bytes);
  if (error) (void)file.pwritev({&again, 1}, offset);  // the caller reports the first error
  return error;
}

FileError write_file_header(File& file, const FileHeader& header) {
  std::array<std::byte, kFileHeaderBytes> bytes{};
  encode_file_header(bytes.data(), header);
  return write_at(file, bytes, 0);
}

FileError rewrite_file_header(FileSystem& files, const std::string& path,
                              const FileHeader& header) {
  return change_file(files, path, [&](File& file) {
    const FileError error = write_file_header(file, header);
    return error ? error : file.sync_data();
  });
}

FileError rename_to_damaged(FileSystem& files, const std::string& path) {
  for (int n = 0;; ++n) {
    const std::string aside = path + (n == 0 ? "" : "." + std::to_string(n)) + ".damaged";
    const FileError error = files.open(aside, FileSystem::Open::read).error();
    if (error) return is_absent(error) ? files.rename(path, aside) : error;
  }
}

Result<std::string> copy_to_originals(FileSystem& files, const std::string& data_dir,
                                      const std::string& path) {
  const std::string folder = data_dir + kOriginalsDirectory;
  FileError error = files.make_directory(folder);
  if (!error || error == boost::system::errc::file_exists) error = files.sync_directory(data_dir);
  const auto bytes = error ? error : read_whole_file(files, path);
  if (!bytes) return {kAsError, bytes.error()};
  std::string name = path.substr(data_dir.size() + 1);
  if (name.ends_with(".damaged")) name.resize(name.rfind('.'));
  std::ranges::replace(name, '/', '-');
  const std::string base = folder + "/" + name + ".";
  for (int number = 1;; ++number) {
    const std::string copy = base + std::to_string(number);
    error = files.status(copy).error();
    if (!error) continue;
    if (is_absent(error)) error = replace_file(files, copy, *bytes);
    if (!error) return {kAsValue, copy};
    (void)files.unlink(copy + ".new");  // A full disk needs its space.
    return {kAsError, error};
  }
}

}  // namespace tarry
