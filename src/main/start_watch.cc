#include "main/start_watch.h"

#include <signal.h>
#include <unistd.h>

#include <chrono>
#include <system_error>

#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/log_file.h"

namespace tarry {

bool stop_requested() {
  sigset_t pending;
  return ::sigpending(&pending) == 0 &&
         (sigismember(&pending, SIGTERM) == 1 || sigismember(&pending, SIGINT) == 1);
}

StartWatch::StartWatch() {
  try {
    thread_.emplace(WorkerThread::AtStop::drop);
  } catch (const std::system_error&) {
    return;  // The system refuses the next thread too, and the start reports that.
  }
  watch();
}

void StartWatch::watch() {
  constexpr std::chrono::milliseconds kPoll(50), kGrace(2000);
  if (!stop_requested()) return thread_->run_after(kPoll, [this] { watch(); });
  thread_->run_after(kGrace, [] {
    log_for("main")->info(
        "the start was interrupted by a signal; exiting without waiting for its current step");
    flush_logs();
    ::_exit(0);
  });
}

}  // namespace tarry
