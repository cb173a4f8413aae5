#pragma once

#include <atomic>
#include <chrono>
#include <condition_variable>
#include <deque>
#include <map>
#include <mutex>
#include <thread>
#include <vector>

#include "tarrymq/runtime/task.h"

namespace tarry {

/// Runs tasks that may block, so that no shard has to. Tasks without a pause start in the order of
/// the calls. Only the owner may call stop(), and any thread may call the other functions.
class WorkerThread {
 public:
  /// What stop() does with the tasks that are due and have not started.
  enum class AtStop : uint8_t { finish, drop };

  /// Several threads share the tasks. With none, a test calls run_queued(), and tasks with a pause
  /// never run. Throws std::system_error if the system refuses a thread.
  explicit WorkerThread(AtStop at_stop, size_t threads = 1);
  ~WorkerThread() { stop(); }

  /// Both drop the task once stop() has been called.
  void run(Task task);
  void run_after(std::chrono::milliseconds pause, Task task);
  /// Returns when no task runs any more. Tasks whose pause has not passed are dropped.
  void stop();
  /// Returns when the earlier tasks have run or were dropped. It is for a single thread.
  void wait();
  /// Runs the tasks that are queued now on the caller's thread. Returns false if there were none.
  bool run_queued();
  /// Returns for how long the present task has been running, or 0. It is for a single thread.
  int64_t task_age_ms() const;

 private:
  /// Waits for the next task. An empty one ends the thread.
  Task take();

  const AtStop at_stop_;
  std::mutex mutex_;  // A task is never destroyed under it, because that may queue another.
  std::condition_variable wake_;
  std::deque<Task> queue_;
  std::multimap<std::chrono::steady_clock::time_point, Task> later_;
  bool stopping_ = false;
  std::atomic<std::chrono::steady_clock::time_point> task_began_{};
  std::vector<std::thread> threads_;
};

}  // namespace tarry
