#pragma once

#include <algorithm>
#include <array>
#include <bitset>
#include <cstdint>

#include "tarrymq/runtime/ids.h"

namespace tarry {

/// Estimates how the publishes of one read spread over the queues. It knows a queue only by a hash,
/// so it may take several queues for one. It belongs to its connection's shard.
class QueueSpread {
 public:
  /// Returns true if this is the first call for that queue.
  bool first_reaches(QueueId queue) {
    auto bit = reached_[hash(queue, kReachedBits)];
    return !bit && bit.flip();
  }

  void count_message(uint64_t bytes) { bytes_ += bytes; }
  void count_copy(QueueId queue, uint64_t bytes) { shares_[hash(queue, kShareBits)] += bytes; }
  /// Returns how many times the messages' bytes exceed those of the queue that got the most.
  uint64_t width() const {
    return std::max<uint64_t>(1, bytes_ / std::max<uint64_t>(1, std::ranges::max(shares_)));
  }

 private:
  static constexpr int kReachedBits = 10, kShareBits = 3;
  static uint64_t hash(QueueId queue, int bits) {
    return queue.value * 0x9E3779B97F4A7C15ull >> (64 - bits);
  }

  std::bitset<1 << kReachedBits> reached_;
  std::array<uint64_t, 1 << kShareBits> shares_{};
  uint64_t bytes_ = 0;
};

}  // namespace tarry
