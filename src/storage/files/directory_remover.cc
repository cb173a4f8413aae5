#include "storage/files/directory_remover.h"

#include <algorithm>
#include <map>
#include <utility>

#include "tarrymq/runtime/log.h"

namespace tarry {

Result<bool> remove_tree(FileSystem& files, const std::string& path) {
  const auto entries = files.list(path);
  if (is_absent(entries.error())) return false;
  if (!entries) return {kAsError, entries.error()};
  FileError first;
  // In reverse order a segment goes before its ack log, so a crash revives no settled message.
  for (auto it = entries->rbegin(); it != entries->rend(); ++it) {
    const DirectoryEntry& entry = *it;
    const std::string child = path + "/" + entry.name;
    const FileError error =
        entry.directory ? remove_tree(files, child).error() : files.unlink(child);
    if (!first && !is_absent(error)) first = error;
  }
  if (!first) first = files.remove_directory(path);
  if (first) return {kAsError, first};
  return true;
}

void DirectoryRemover::remove(std::string path, Task removed) {
  std::lock_guard lock(mutex_);
  if (due_.empty()) aside_([this] { run(); });
  due_.push_back({std::move(path), std::move(removed)});
}

void DirectoryRemover::retry() {
  std::lock_guard lock(mutex_);
  if (due_.empty() && !failed_.empty()) aside_([this] { run(); });
  std::ranges::move(failed_, std::back_inserter(due_));
  failed_.clear();
}

bool DirectoryRemover::has_due() {
  std::lock_guard lock(mutex_);
  return !due_.empty();
}

bool DirectoryRemover::has_failed() {
  std::lock_guard lock(mutex_);
  return !failed_.empty();
}

/// Works in slices, so that a stop or a backup need not wait for all removals, and so that the
/// barrier gets their journal records a few at a time.
void DirectoryRemover::run() {
  constexpr size_t kRemovalsPerSlice = 128;
  std::vector<Removal> batch;
  {
    std::lock_guard lock(mutex_);
    for (; !due_.empty() && batch.size() < kRemovalsPerSlice; due_.pop_front())
      batch.push_back(std::move(due_.front()));
    if (!due_.empty()) aside_([this] { run(); });
  }
  std::map<std::string, std::vector<Removal>> unsynced;  // by parent, so that they share one sync
  for (Removal& removal : batch) {
    const Result<bool> was_there = remove_tree(files_, removal.path);
    if (!was_there) {
      failed(std::move(removal), was_there.error());
    } else if (removal.removed && (*was_there || removal.failed_before)) {
      auto& siblings = unsynced[removal.path.substr(0, removal.path.rfind('/'))];
      siblings.push_back(std::move(removal));
    } else if (removal.removed) {
      removal.removed();
    }
  }
  for (auto& [parent, removals] : unsynced) {
    const FileError error = files_.sync_directory(parent);
    for (Removal& removal : removals) {
      if (error)
        failed(std::move(removal), error);
      else
        removal.removed();
    }
  }
}

void DirectoryRemover::failed(Removal removal, const FileError& error) {
  if (!std::exchange(removal.failed_before, true))
    log_for("storage")->warn("could not remove {}: {}; the broker will try again", removal.path,
                             error.message());
  std::lock_guard lock(mutex_);
  failed_.push_back(std::move(removal));
}

}  // namespace tarry
