#pragma once

#include <atomic>
#include <cstdint>
#include <utility>

namespace tarry {

/// Counts the memory of one unfinished message or transaction in the total of the process, for as
/// long as it lives.
class MemoryCharge {
 public:
  MemoryCharge() = default;
  MemoryCharge(MemoryCharge&& other) noexcept : bytes_(std::exchange(other.bytes_, 0)) {}
  MemoryCharge& operator=(MemoryCharge&& other) noexcept {
    std::swap(bytes_, other.bytes_);
    return *this;
  }
  ~MemoryCharge() { set(0); }

  void set(uint64_t bytes) {
    if (bytes == bytes_) return;
    total_.fetch_add(bytes - bytes_, std::memory_order_relaxed);
    bytes_ = bytes;
  }

  /// Decides whether `bytes` that are already counted should go to the disk. Small amounts are not
  /// worth a file until the total is twice the budget.
  static bool should_spill(uint64_t bytes, uint64_t budget) {
    constexpr uint64_t kWorthAFileBytes = 16u << 10;
    return bytes >= kWorthAFileBytes ? total() > budget : exhausted(budget);
  }
  static bool exhausted(uint64_t budget) { return total() / 2 > budget; }
  static uint64_t total() { return total_.load(std::memory_order_relaxed); }

 private:
  static inline std::atomic<uint64_t> total_{0};
  uint64_t bytes_ = 0;
};

}  // namespace tarry
