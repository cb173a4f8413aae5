#pragma once

#include <atomic>
#include <cstdint>
#include <map>
#include <mutex>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/task.h"

namespace tarry {

/// Counts a leader's changes, and runs tasks once the awaited members have acknowledged them. Any
/// thread may call it.
class PassGate {
 public:
  /// The position of what the store held when it was opened.
  static constexpr uint64_t kFound = 1;

  explicit PassGate(const Clock& clock);

  /// Adds changes of this size, and returns the position after them.
  uint64_t advance(uint64_t bytes);
  /// As ChangeSource::wait_for().
  uint64_t wait_for(std::vector<std::string> members, bool hold);
  bool waits_for(const std::string& member) const;
  /// Returns nothing before the first call of wait_for().
  std::optional<std::vector<std::string>> awaited() const;
  void acknowledge(const std::string& member, uint64_t position);
  void forget(const std::string& member);

  /// Tasks run in the order of their positions, and then of the calls. They run under the gate's
  /// lock, so they may only post work elsewhere.
  void when_passed(uint64_t position, const void* owner, Task task);
  /// Destroys the owner's tasks. None of them runs after this call.
  void cancel(const void* owner);

  uint64_t position() const { return position_; }
  uint64_t passed() const { return passed_; }
  struct Lag {
    uint64_t acknowledged = 0, bytes = 0;
    int64_t ms = 0;
  };
  Lag lag_of(const std::string& member) const;
  int64_t stalled_ms() const;

 private:
  struct Waiter {
    const void* owner = nullptr;
    Task task;
  };
  /// Says when the changes after `position` began to arrive.
  struct Sample {
    uint64_t position = 0;
    int64_t time_ms = 0;
  };
  // These need the mutex.
  void pass();
  uint64_t acknowledged_by(const std::string& member) const;
  int64_t time_of_change_after(uint64_t position) const;
  int64_t now_ms() const { return clock_.steady_now().ns / 1'000'000; }

  const Clock& clock_;
  mutable std::mutex mutex_;
  std::atomic<uint64_t> position_ = kFound, passed_ = 0;  // They change only under the mutex.
  int64_t last_pass_ms_ = 0;
  bool holds_ = true, opened_ = false;
  std::vector<std::string> awaited_;
  std::map<std::string, uint64_t> acknowledged_;
  std::multimap<uint64_t, Waiter> waiters_;
  std::vector<Sample> samples_;
};

}  // namespace tarry
