#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <mutex>
#include <string>

namespace tarry {

/// The alarm that is on while the disk is nearly full or writes fail. The barrier's thread changes
/// it, and any thread may call the other functions.
class DiskAlarm {
 public:
  using Listener = std::function<void(bool on, const std::string& why)>;
  static constexpr uint64_t kBytesPerSpaceCheck = uint64_t{1} << 20;
  /// A failure is "" while there is none.
  struct Causes {
    uint64_t free_bytes = UINT64_MAX;  // at the last check
    std::string write_failure, repairs_failure;
    std::string definitions_failure;  // It does not refuse appends.
  };

  DiskAlarm(std::string data_dir, uint64_t free_bytes_min)
      : data_dir_(std::move(data_dir)), free_bytes_min_(free_bytes_min) {}

  void update(const Causes& causes);
  bool leaves_no_space(uint64_t free_bytes) const { return free_bytes < (free_bytes_min_ + 1) / 2; }
  bool on() const { return on_.load(std::memory_order_relaxed); }
  bool refuses_appends() const { return refuses_.load(std::memory_order_relaxed); }
  /// Returns how many bytes may wait to be written without overrunning disk_free_min_bytes by much.
  uint64_t backlog_bytes_max() const { return backlog_bytes_max_.load(std::memory_order_relaxed); }
  uint64_t free_bytes() const { return free_bytes_.load(std::memory_order_relaxed); }
  std::string reason();
  /// Says which write fails, or is "" if the alarm is off or only warns of little space.
  std::string failure();
  void listen(Listener listener);

 private:
  const std::string data_dir_;
  const uint64_t free_bytes_min_;
  std::atomic<bool> on_{false}, refuses_{false};
  std::atomic<uint64_t> backlog_bytes_max_{UINT64_MAX}, free_bytes_{UINT64_MAX};
  std::mutex mutex_;  // guards what follows
  Listener listener_;
  std::string reason_, failure_;
};

}  // namespace tarry
