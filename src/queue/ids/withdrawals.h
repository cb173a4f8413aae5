#pragma once

#include <cstdint>

#include "queue/core/answers.h"
#include "queue/core/fifo.h"
#include "queue/core/lazy_timer.h"
#include "queue/queue_parts.h"

namespace tarry {

/// Takes messages out of a queue from wherever they are, without a dead letter (job-spec 10).
/// Their lanes know those that cannot be settled yet. A queue has this part while it has ids, and
/// from its first late acknowledgement on.
class Withdrawals {
 public:
  Withdrawals(const QueueParts& parts, Answers& answers) : parts_(parts), answers_(answers) {
    parts_.queue.withdrawals = this;
  }
  ~Withdrawals() { parts_.queue.withdrawals = nullptr; }
  Withdrawals(const Withdrawals&) = delete;
  Withdrawals& operator=(const Withdrawals&) = delete;

  /// The message must be live. With `after_barrier`, it stays in the log until all that the queue
  /// has appended is durable (job-spec 12). Returns false if a consumer or a move has it.
  bool withdraw(uint64_t message, uint32_t body_bytes, bool after_barrier);
  /// Counts the acknowledgement of an overdue delivery, and ends its message if that is still live
  /// (job-spec 24). A log never uses a position twice, so no other message can be there.
  void acknowledge_late(const SettleRun& delivery);
  /// Call this right before Answers::ask_barrier().
  void end_turn();
  bool all_stored() const { return unstored_.empty(); }
  bool idle() const { return all_stored() && !timer_.scheduled(); }
  void close() { timer_.cancel(); }

 private:
  bool take_out(Lane& lane, const Position& position, uint32_t body_bytes) const;
  void store(size_t count);
  void tidy();

  const QueueParts parts_;
  Answers& answers_;
  Fifo<uint64_t> unstored_;  // messages that wait for a barrier
  size_t unasked_ = 0;       // those at its end, whose barrier has not been asked for
  LazyTimer timer_;
  uint64_t tidy_ms_ = 0;
};

}  // namespace tarry
