#pragma once

#include <algorithm>
#include <atomic>
#include <cstdint>
#include <memory>
#include <string_view>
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
  friend class VhostClaim;
  uint64_t size_ = UINT64_MAX;
  std::atomic<uint64_t> used_{0};
  std::atomic<uint64_t> vhosts_{0};  // that have a VhostClaim on some of it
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

 private:
  friend class VhostClaim;
  void change(uint64_t bytes);

  MemoryPool* pool_;
  uint64_t bytes_ = 0;
};

/// A claim on a pool that is shared among the vhosts first, and then among the holders of each.
class VhostClaim {
 public:
  explicit VhostClaim(MemoryPool& pool) : claim_(pool) {}
  VhostClaim(const VhostClaim&) = delete;
  VhostClaim& operator=(const VhostClaim&) = delete;
  ~VhostClaim() { set(0); }

  /// Only the first call counts, and takes a lock. Until then, the claim is never excessive.
  void belong_to(std::string_view vhost) {
    if (!part_) join(vhost);
  }
  void set(uint64_t bytes) {
    if (bytes != claim_.bytes_) change(bytes);
  }
  void set_whole_kib(uint64_t bytes) { set(bytes >> 10 << 10); }
  /// Rounds down to 32 KiB, so that a hot path rarely touches the pool and a small holder never.
  void set_roughly(uint64_t bytes) { set(bytes >> 15 << 15); }

  /// Reports whether the pool is full, and the vhost has used up its assured_share().
  bool vhost_is_full() const;
  /// Reports whether the holder should stop growing: its vhost is full, and this claim is more than
  /// a quarter of an equal part of the vhost's share. So early holders do not starve late ones.
  bool excessive() const { return claim_.bytes_ != 0 && exceeds_fair_part(); }

 private:
  struct Part;  // what one vhost holds of one pool
  void join(std::string_view vhost);
  void change(uint64_t bytes);
  bool exceeds_fair_part() const;

  MemoryClaim claim_;
  std::shared_ptr<Part> part_;
};

}  // namespace tarry
