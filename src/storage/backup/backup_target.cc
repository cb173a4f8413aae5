#include "storage/backup/backup_target.h"

#include <filesystem>

#include "storage/files/directory_remover.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/storage/replace_file.h"

namespace tarry {

std::string BackupTarget::check(const std::string& data_dir) const {
  if (!directory_.starts_with('/')) return "'" + directory_ + "' is not an absolute path";
  const std::string parent = parent_directory(directory_);
  const auto parent_status = files_.status(parent);
  if (!parent_status) return parent + ": " + parent_status.error().message();
  if (!parent_status->directory) return parent + " is not a directory";
  for (const std::string& path : {directory_, partial_}) {
    const FileError error = files_.status(path).error();
    if (!error) return path + " already exists; a backup needs a new directory";
    if (!is_absent(error)) return path + ": " + error.message();
  }
  // This only resolves symbolic links, which FileSystem does not model.
  std::error_code error;
  const auto target = std::filesystem::weakly_canonical(directory_, error) / "";
  if (error) return directory_ + ": " + error.message();
  const auto source = std::filesystem::weakly_canonical(data_dir, error) / "";
  if (error) return data_dir + ": " + error.message();
  if (target.string().starts_with(source.string()))
    return directory_ + " is inside the data directory " + data_dir;
  return {};
}

std::string BackupTarget::create() {
  if (FileError error = files_.make_directory(partial_)) return cannot("create", partial_, error);
  state_ = State::empty;
  return cannot("create", mark_path(), mark());
}

FileError BackupTarget::mark() {
  auto file = files_.open(mark_path(), FileSystem::Open::create);
  if (!file) return file.error();
  if (FileError error = (*file)->sync_data()) return error;
  if (FileError error = files_.sync_directory(partial_)) return error;
  state_ = State::marked;
  return {};
}

std::string BackupTarget::complete() {
  state_ = State::unmarked;  // even an unlink that fails may have taken effect
  if (FileError error = files_.unlink(mark_path())) return cannot("remove", mark_path(), error);
  if (FileError error = files_.sync_directory(partial_)) return cannot("sync", partial_, error);
  if (FileError error = files_.rename(partial_, directory_))
    return cannot("rename", partial_ + " to " + directory_, error);
  state_ = State::renamed;
  const std::string parent = parent_directory(directory_);
  return cannot("sync", parent, files_.sync_directory(parent));
}

void BackupTarget::discard() {
  const FileError error = remove();
  if (!error) return;
  log_for("storage")->warn("could not remove the failed backup {}: {}",
                           state_ == State::renamed ? directory_ : partial_, error.message());
}

/// Undoes the steps in reverse order. Files are removed only while the mark is durable, because a
/// backup that lacks some of them would otherwise open like a complete one.
FileError BackupTarget::remove() {
  if (state_ == State::absent) return {};
  if (state_ == State::renamed) {
    if (FileError error = files_.rename(directory_, partial_)) return error;
    state_ = State::unmarked;
    if (FileError error = files_.sync_directory(parent_directory(partial_))) return error;
  }
  if (state_ == State::unmarked) {
    if (FileError error = mark()) return error;
  }
  if (state_ == State::marked) {
    const auto entries = files_.list(partial_);
    if (!entries) return entries.error();
    for (const DirectoryEntry& entry : *entries) {
      if (entry.name == kIncompleteBackupName) continue;
      const std::string path = partial_ + "/" + entry.name;
      const FileError error =
          entry.directory ? remove_tree(files_, path).error() : files_.unlink(path);
      if (error) return error;
    }
    if (FileError error = files_.sync_directory(partial_)) return error;
  }
  return remove_tree(files_, partial_).error();
}

}  // namespace tarry
