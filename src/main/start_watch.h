#pragma once

#include <optional>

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

}  // namespace tarry
