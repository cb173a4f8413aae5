#pragma once

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <utility>

namespace tarry {

/// A number of bytes that many holders share. It only counts: each holder decides what to do when
/// the pool is full. Any thread may use it.
class alignas(64) MemoryPool {
 public:
  void set_size(uint64_t bytes) { size_ = bytes; }  // before other threads use the pool
  uint64_t size() const { return size_; }
  uint64_t used() const { return used_.load(std::memory_order_relaxed); }
  uint64_t left() const { return size_ - std::min(size_, used()); }

  /// Holders may keep empty buffers for later. These alone cannot make the pool tight.
  bool ample() const { return used() < size_ / 8; }
  /// Holders should work in small steps, so that the rest is enough for all of them.
  bool tight() const { return used() >= size_ / 4; }
  bool nearly_full() const { return used() >= size_ / 4 * 3; }
  bool full() const { return used() >= size_; }

 private:
  friend class MemoryClaim;
  uint64_t size_ = UINT64_MAX;
  std::atomic<uint64_t> used_{0}, holders_{0};
};

/// The part of a pool that one holder uses. It returns to the pool when the claim is destroyed.
class MemoryClaim {
 public:
  explicit MemoryClaim(MemoryPool& pool, uint64_t bytes = 0) : pool_(&pool) { set(bytes); }
  MemoryClaim(MemoryClaim&& other) noexcept
      : pool_(other.pool_), bytes_(std::exchange(other.bytes_, 0)) {}
  MemoryClaim& operator=(MemoryClaim&& other) noexcept;
  ~MemoryClaim() { set(0); }

  void set(uint64_t bytes) {
    if (bytes != bytes_) change(bytes);
  }
  /// Rounds down to 1 KiB, so that light traffic does not write to the shared counter.
  void set_whole_kib(uint64_t bytes) { set(bytes >> 10 << 10); }
  /// Rounds down to 32 KiB, so that a hot path rarely touches the pool and a small holder never.
  void set_roughly(uint64_t bytes) { set(bytes >> 15 << 15); }
  /// Reports whether the holder should stop growing: the pool is full, and this claim is more than
  /// a quarter of an equal part. The second condition keeps early holders from starving late ones.
  bool excessive() const { return bytes_ != 0 && exceeds_fair_part(); }

 private:
  void change(uint64_t bytes);
  bool exceeds_fair_part() const;

  MemoryPool* pool_;
  uint64_t bytes_ = 0;
};

}  // namespace tarry
