#pragma once

#include <chrono>
#include <cstdint>
#include <functional>
#include <optional>

#include "main/memory_budget.h"
#include "tarrymq/runtime/worker_thread.h"

namespace tarry {

/// Returns the free pages of the heap to the system.
void trim_heap();

/// Compares the memory in use with the limit, returns freed memory to the system, and sets the
/// alarm and process_memory.level. It has its own thread, since the main thread can wait for a
/// disk.
class MemoryWatch {
 public:
  using Time = std::chrono::steady_clock::time_point;
  struct Hooks {
    std::function<void(bool on)> set_alarm;
    std::function<void()> shed;  // asks the shards to empty their caches
    std::function<uint64_t()> measure = [] { return resident_memory().in_use_bytes; };
    std::function<void()> trim = trim_heap;
  };

  MemoryWatch(const MemoryBudget& budget, Hooks hooks);
  ~MemoryWatch() {
    if (thread_) thread_->stop();
  }

  /// Checks once, and then keeps checking until the watch is destroyed.
  void start();
  /// Makes one check and returns the pause before the next. Tests call it instead of start().
  std::chrono::milliseconds check(Time now);

 private:
  void keep_checking();
  bool trim_is_due(uint64_t used, Time now) const;
  void update_alarm(uint64_t used);

  const uint64_t alarm_bytes_, shed_bytes_, refuse_bytes_;
  const Hooks hooks_;
  bool alarm_ = false;
  Time trimmed_at_, shed_at_;
  std::chrono::nanoseconds trim_cost_{0};
  uint64_t used_after_trim_ = 0;
  std::optional<WorkerThread> thread_;
};

}  // namespace tarry
