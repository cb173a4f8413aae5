#pragma once

#include <chrono>
#include <cstdint>
#include <functional>

#include "tarrymq/runtime/worker_thread.h"

namespace tarry::cluster {

/// Runs tasks one at a time. Tasks without a delay run in the order of the calls. Any thread may
/// call it.
class Executor {
 public:
  virtual ~Executor() = default;
  virtual void post_after(int64_t delay_ms, std::function<void()> task) = 0;
  void post(std::function<void()> task) { post_after(0, std::move(task)); }
};

/// An executor with a thread of its own.
class ThreadExecutor final : public Executor {
 public:
  void post_after(int64_t delay_ms, std::function<void()> task) override {
    thread_.run_after(std::chrono::milliseconds(delay_ms), std::move(task));
  }
  /// Waits for the task that is running. No other task runs after it.
  void stop() { thread_.stop(); }

 private:
  WorkerThread thread_{WorkerThread::AtStop::drop};
};

}  // namespace tarry::cluster
