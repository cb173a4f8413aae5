#include "main/start_watch.h"

#include <pthread.h>
#include <signal.h>
#include <sys/resource.h>
#include <unistd.h>

#include <chrono>
#include <system_error>
#include <utility>

#include "tarrymq/runtime/log.h"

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

void StartProgress::watch_this_thread() {
  const std::lock_guard lock(mutex_);
  if (clockid_t clock{}; ::pthread_getcpuclockid(::pthread_self(), &clock) == 0)
    clocks_.push_back(clock);
}

bool StartProgress::has_advanced() {
  constexpr int64_t kWorkNsMin = 5'000'000;  // A thread that only polls needs less.
  const std::lock_guard lock(mutex_);
  int64_t busy_ns = 0;
  for (const clockid_t clock : clocks_) {
    if (timespec used{}; ::clock_gettime(clock, &used) == 0)
      busy_ns += used.tv_sec * 1'000'000'000 + used.tv_nsec;
  }
  rusage usage{};
  ::getrusage(RUSAGE_SELF, &usage);
  const bool has_read = std::exchange(blocks_read_, usage.ru_inblock) != usage.ru_inblock;
  return busy_ns - std::exchange(busy_ns_, busy_ns) >= kWorkNsMin || has_read;
}

}  // namespace tarry
