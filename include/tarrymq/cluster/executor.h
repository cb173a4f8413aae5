#pragma once

#include <chrono>
#include <condition_variable>
#include <cstdint>
#include <functional>
#include <map>
#include <mutex>
#include <thread>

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
  ThreadExecutor();
  ~ThreadExecutor() override { stop(); }
  void post_after(int64_t delay_ms, std::function<void()> task) override;
  /// Waits for the task that is running. No other task runs after it.
  void stop();

 private:
  void run();

  std::mutex mutex_;
  std::condition_variable changed_;
  std::multimap<std::chrono::steady_clock::time_point, std::function<void()>> tasks_;
  bool stopped_ = false;
  std::thread thread_;
};

}  // namespace tarry::cluster
