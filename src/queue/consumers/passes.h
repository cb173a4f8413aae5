#pragma once

#include <algorithm>
#include <cstdint>
#include <list>
#include <utility>

#include "queue/consumers/consumers.h"
#include "queue/core/answers.h"
#include "queue/shard/queue_shard_impl.h"
#include "tarrymq/runtime/slices.h"

// The limits of a pass of deliveries, which are the same for queues and streams.
namespace tarry {

// A consumer gets this much in one pass before the connections send, and at least one message.
inline constexpr uint64_t kPassBytes = uint64_t{256} << 10, kTightPassBytes = uint64_t{4} << 10;
// Other shards see the same free memory, and buffers take more than their contents.
inline constexpr uint64_t kShareOfFreeMemory = 16;
inline constexpr int64_t kMemoryRetryMs = 5;
// Each consumer may have a connection of its own, which then has to send.
inline constexpr size_t kConsumersPerPass = 512;

inline uint64_t cost_of(const RecordView& record) {
  constexpr uint64_t kDeliveryOverheadBytes = 64;
  // A body in a file takes little memory. It only has to end the consumer's pass.
  const uint64_t body = std::max<uint64_t>(record.body.bytes().size(),
                                           std::min<uint64_t>(record.body.size(), kPassBytes));
  return kDeliveryOverheadBytes + record.route.size() + record.header.size() + body;
}

/// Counts a batch that leaves for another shard, and returns the bytes whose arrival that shard has
/// to report. A report costs this shard a wake-up, so several small batches share one.
inline uint64_t count_travelling(Consumer& consumer, uint64_t bytes) {
  consumer.uncounted_bytes += bytes;
  if (consumer.uncounted_bytes < kTightPassBytes && connection_memory.output.ample()) return 0;
  consumer.travelling_bytes += consumer.uncounted_bytes;
  return std::exchange(consumer.uncounted_bytes, 0);
}

/// Tells the consumers of a queue that has ended, which may be many.
template <class ConsumerType>
void cancel_in_slices(QueueShard& home, std::list<ConsumerType> consumers) {
  constexpr int64_t kCancelNoteSteps = 8;
  repeat_in_slices(home.shard(), kCancelNoteSteps,
                   [&home, open = home.impl().open, left = std::move(consumers)]() mutable {
                     if (left.empty() || !open->load(std::memory_order_acquire)) return false;
                     send_note(home, left.front().request.from, RemoteBatch::Note::cancelled,
                               left.front().id());
                     left.pop_front();
                     return true;
                   });
}

}  // namespace tarry
