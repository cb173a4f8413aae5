#pragma once

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>

namespace tarry {

/// The upper bounds of the histogram of body sizes. RabbitMQ's dashboard asks for exactly these.
inline constexpr std::array<uint64_t, 8> kMessageSizeBoundsBytes{
    100, 1'000, 10'000, 100'000, 1'000'000, 10'000'000, 50'000'000, 100'000'000};

/// A histogram of the body sizes of published messages.
struct MessageSizes {
  /// The count of each bucket alone. The last bucket takes the sizes above all bounds.
  std::array<uint64_t, kMessageSizeBoundsBytes.size() + 1> counts{};
  uint64_t sum_bytes = 0;
};

/// Counts the body sizes of one connection. Only its shard calls observe(), so counting needs no
/// locked instruction. Any thread may call add_to().
class MessageSizeCounter {
 public:
  void observe(uint64_t size_bytes) {
    size_t bucket = 0;
    while (bucket < kMessageSizeBoundsBytes.size() && size_bytes > kMessageSizeBoundsBytes[bucket])
      ++bucket;
    raise(counts_[bucket], 1);
    raise(sum_bytes_, size_bytes);
  }

  void add_to(MessageSizes& sizes) const {
    for (size_t i = 0; i < counts_.size(); ++i)
      sizes.counts[i] += counts_[i].load(std::memory_order_relaxed);
    sizes.sum_bytes += sum_bytes_.load(std::memory_order_relaxed);
  }

 private:
  static void raise(std::atomic<uint64_t>& counter, uint64_t amount) {
    counter.store(counter.load(std::memory_order_relaxed) + amount, std::memory_order_relaxed);
  }

  std::array<std::atomic<uint64_t>, kMessageSizeBoundsBytes.size() + 1> counts_{};
  std::atomic<uint64_t> sum_bytes_{0};
};

}  // namespace tarry
