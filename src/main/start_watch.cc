#include "main/start_watch.h"

#include <signal.h>
#include <unistd.h>

#include <chrono>

#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/start_thread.h"
#include "tarrymq/runtime/log_file.h"

namespace tarry {

bool stop_requested() {
  sigset_t pending;
  return ::sigpending(&pending) == 0 &&
         (sigismember(&pending, SIGTERM) == 1 || sigismember(&pending, SIGINT) == 1);
}

StartWatch::StartWatch() {
  // If the system refuses this thread, it refuses the next one too, and the start reports that.
  if (auto started = start_thread([this] { watch(); })) thread_ = std::move(*started);
}

StartWatch::~StartWatch() {
  {
    std::lock_guard lock(mutex_);
    over_ = true;
  }
  changed_.notify_one();
  if (thread_.joinable()) thread_.join();
}

void StartWatch::watch() {
  constexpr std::chrono::milliseconds kPoll(50), kGrace(2000);
  const auto over = [this] { return over_; };
  std::unique_lock lock(mutex_);
  while (!stop_requested()) {
    if (changed_.wait_for(lock, kPoll, over)) return;
  }
  if (changed_.wait_for(lock, kGrace, over)) return;
  log_for("main")->info(
      "the start was interrupted by a signal; exiting without waiting for its current step");
  flush_logs();
  ::_exit(0);
}

}  // namespace tarry
