#pragma once

#include <time.h>

#include <cstdint>
#include <mutex>
#include <optional>
#include <vector>

#include "tarrymq/runtime/worker_thread.h"

namespace tarry {

/// Reports whether SIGTERM or SIGINT has arrived and has not been taken yet. Both signals must be
/// blocked. Any thread may call it.
bool stop_requested();

/// Bounds the time that an interrupted start takes. The start polls stop_requested(), but cannot do
/// so inside one long step or a call that waits for the disk. If this object still exists two
/// seconds after the signal, it ends the process with status 0. That is safe because no client has
/// been served, and the files survive a crash at any point.
class StartWatch {
 public:
  StartWatch();
  ~StartWatch() {
    if (thread_) thread_->stop();
  }

 private:
  void watch();

  std::optional<WorkerThread> thread_;
};

/// Tells a start that has much to do from one that hangs. It looks at the threads from outside,
/// because RocksDB and the kernel report no progress. Any thread may call it.
class StartProgress {
 public:
  /// Adds the calling thread to those that do the start's work.
  void watch_this_thread();
  /// Reports whether those threads have used the processor for 5 ms since the last call, or the
  /// process has read from a disk.
  bool has_advanced();

 private:
  std::mutex mutex_;  // guards what follows
  std::vector<clockid_t> clocks_;
  int64_t busy_ns_ = 0, blocks_read_ = 0;
};

}  // namespace tarry
