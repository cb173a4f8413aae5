#pragma once

#include <algorithm>
#include <atomic>
#include <cstddef>
#include <cstdint>

namespace tarry {

/// An amount of memory that many holders use together. It only counts: the holders look at it and
/// take less as it fills. Any thread may use it.
class alignas(64) MemoryShare {
 public:
  void set_size(size_t bytes) { size_ = bytes; }
  size_t size() const { return size_; }
  size_t used() const { return used_.load(std::memory_order_relaxed); }
  size_t left() const { return size_ - std::min(size_, used()); }

  /// Holders may keep empty buffers for later. These alone cannot make the share tight.
  bool ample() const { return used() < size_ / 8; }
  /// Holders should work in small steps, so that the rest is enough for all of them.
  bool tight() const { return used() >= size_ / 4; }
  bool nearly_full() const { return used() >= size_ / 4 * 3; }
  bool full() const { return used() >= size_; }

 private:
  friend class ShareClaim;
  size_t size_ = SIZE_MAX;
  std::atomic<size_t> used_{0};
};

/// What one holder uses of a share.
class ShareClaim {
 public:
  explicit ShareClaim(MemoryShare& share) : share_(share) {}
  ~ShareClaim() { set(0); }
  ShareClaim(const ShareClaim&) = delete;
  ShareClaim& operator=(const ShareClaim&) = delete;

  /// Counts whole KiB, so that light traffic does not write to the shared counter.
  void set(size_t bytes) {
    bytes &= ~size_t{1023};
    if (bytes == bytes_) return;
    share_.used_.fetch_add(bytes - bytes_, std::memory_order_relaxed);  // wraps when it shrinks
    bytes_ = bytes;
  }

 private:
  MemoryShare& share_;
  size_t bytes_ = 0;
};

/// The parts of the memory limit that all AMQP connections share (docs/connections.md).
struct ConnectionMemory {
  /// A lower memory limit only raises the alarm earlier. Consumers must still be able to work.
  static constexpr size_t kLimitMin = 32 << 20;
  /// What a connection costs when the kernel's buffers are full in both directions.
  static constexpr size_t kConnectionBytes = 150 << 10;

  /// Call it before the shards start.
  void set_limit(size_t bytes) {
    limit = std::max(bytes, kLimitMin);
    input.set_size(limit / 8);
    output.set_size(limit / 4);
    gets.set_size(limit / 16);
    channels.set_size(limit / 4);
  }
  bool limited() const { return limit != SIZE_MAX; }
  size_t default_connections_max() const { return limit / kConnectionBytes; }

  MemoryShare input;     // received and not yet handed on
  MemoryShare output;    // on its way from a queue to a socket
  MemoryShare gets;      // reserved for the answers to basic.get
  MemoryShare channels;  // channels and consumers
  size_t limit = SIZE_MAX;
};
inline constinit ConnectionMemory connection_memory;

}  // namespace tarry
