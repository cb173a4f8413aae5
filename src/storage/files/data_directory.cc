#include "storage/files/data_directory.h"

#include "storage/files/directory_remover.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/copy_mark.h"
#include "tarrymq/storage/replace_file.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

FileError make_directory(FileSystem& files, const std::string& path) {
  FileError error = files.make_directory(path);
  if (error == boost::system::errc::file_exists) return {};
  if (error) return error;
  return files.sync_directory(parent_directory(path));
}

/// Recognises the copies of releases that did not mark them. RocksDB's checkpoint has no IDENTITY
/// until it is opened for writing, and data that is set aside leaves `lock` and `member` behind.
bool is_unmarked_copy(FileSystem& files, const std::string& data_dir) {
  const auto has = [&](const std::string& name) { return !!files.status(data_dir + "/" + name); };
  const auto lacks = [&](const std::string& name) {
    return is_absent(files.status(data_dir + "/" + name).error());
  };
  if (has(kCopyMarkName) || !has("definitions-and-index/CURRENT")) return false;
  if (lacks("definitions-and-index/IDENTITY") && lacks("definitions-and-index/LOCK")) return true;
  return lacks("lock") && lacks("member") &&
         (has("manifest") || parent_directory(data_dir).ends_with(kSetAsideDirectory));
}

}  // namespace

FileError set_copy_mark(FileSystem& files, const std::string& data_dir) {
  return replace_file(files, data_dir + "/" + kCopyMarkName, {});
}

void remove_copy_mark(FileSystem& files, const std::string& data_dir) {
  const std::string path = data_dir + "/" + kCopyMarkName;
  if (files.status(path) && !files.unlink(path)) (void)files.sync_directory(data_dir);
}

Result<std::unique_ptr<FileLock>> take_data_directory(const std::string& data_dir,
                                                      FileSystem& files, std::string* why) {
  const auto failed = [&](const char* name, FileError error) {
    if (why) *why = data_dir + name + ": " + error.message();
    return error;
  };
  // Missing folders above it are made too; only the last ones are synced one by one.
  for (size_t slash = data_dir.find('/', 1); slash != std::string::npos;
       slash = data_dir.find('/', slash + 1)) {
    if (FileError error = make_directory(files, data_dir.substr(0, slash))) return error;
  }
  if (FileError error = make_directory(files, data_dir)) return error;
  if (is_unmarked_copy(files, data_dir)) {
    if (FileError error = set_copy_mark(files, data_dir)) return failed("", error);
  }
  auto lock = files.lock(data_dir + "/lock");
  if (!lock && lock.error() == boost::system::errc::resource_unavailable_try_again) {
    return make_error_code(StoreError::locked);
  }
  if (!lock) return failed("/lock", lock.error());
  const std::string mark = std::string("/") + kIncompleteBackupName;
  if (const auto found = files.status(data_dir + mark)) {
    if (why) *why = "it is an incomplete backup (" + data_dir + mark + " exists)";
    return make_error_code(StoreError::damaged);
  } else if (found.error() != boost::system::errc::no_such_file_or_directory) {
    return failed(mark.c_str(), found.error());
  }
  if (FileError error = make_directory(files, data_dir + "/queues"))
    return failed("/queues", error);
  // What a crashed process left in the kernel alone is made durable before anything is built on it.
  if (FileError error = sync_tree(files, data_dir, "lock")) return error;
  return lock;
}

void remove_leftovers(FileSystem& files, const std::string& data_dir) {
  for (const std::string& path : {data_dir + kTransientDirectory, data_dir + kSpareDirectory,
                                  data_dir + kBackupLinksDirectory}) {
    if (const auto removed = remove_tree(files, path); !removed)
      log_for("storage")->warn(
          "could not remove {}: {}; the broker will try again at the next start", path,
          removed.error().message());
  }
}

}  // namespace tarry
