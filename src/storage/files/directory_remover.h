#pragma once

#include <deque>
#include <functional>
#include <mutex>
#include <string>
#include <vector>

#include "tarrymq/runtime/task.h"
#include "tarrymq/storage/file_system.h"

namespace tarry {

/// Removes a directory and everything below it. Returns false if it was not there.
Result<bool> remove_tree(FileSystem& files, const std::string& path);

/// Removes the directories of deleted queues, and keeps trying after an error. Any thread may call
/// it.
class DirectoryRemover {
 public:
  /// `aside` runs the blocking work on another thread.
  DirectoryRemover(FileSystem& files, std::function<void(Task)> aside)
      : files_(files), aside_(std::move(aside)) {}

  /// If `removed` is given, it runs on the other thread once the removal is durable.
  void remove(std::string path, Task removed);
  /// Tries the failed removals again. The barrier calls it once a second.
  void retry();
  bool has_due();
  bool has_failed();

 private:
  struct Removal {
    std::string path;
    Task removed;
    bool failed_before = false;
  };
  void run();
  void failed(Removal removal, const FileError& error);

  FileSystem& files_;
  const std::function<void(Task)> aside_;
  std::mutex mutex_;  // guards the rest
  std::deque<Removal> due_;
  std::vector<Removal> failed_;
};

}  // namespace tarry
