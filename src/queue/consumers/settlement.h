#pragma once

#include <cstdint>
#include <span>
#include <utility>

#include "queue/consumers/consumers.h"
#include "queue/consumers/paced_requeues.h"
#include "queue/failures/attempt_history.h"
#include "queue/flow/terms.h"
#include "queue/retries/retries.h"

namespace tarry {

/// Counts the messages that are with consumers, and carries out what consumers do with them
/// (retry-spec sections 2 and 3). A settled message is removed, requeued at once, given to Retries
/// or killed.
class Settlement {
 public:
  Settlement(QueueContext& queue, Lanes& lanes, Answers& answers, DeadLetterStage& dead_letters,
             Expiry& expiry, Retries& retries, Consumers& consumers)
      : queue_(queue),
        lanes_(lanes),
        answers_(answers),
        dead_letters_(dead_letters),
        expiry_(expiry),
        retries_(retries),
        consumers_(consumers),
        paced_(queue, lanes, expiry) {}

  uint64_t unacked() const { return unacked_; }
  uint64_t unacked_bytes() const { return unacked_bytes_; }
  bool idle() const { return unacked_ == 0 && !has_late_attempts_; }
  void note_delivered(uint64_t count, uint64_t body_bytes) {
    unacked_ += count;
    unacked_bytes_ += body_bytes;
  }
  void note_got(const Delivery& delivery, ConnectionId by) {
    note_delivered(1, delivery.record.body.size());
    consumers_.other_workload({})->add(std::span(&delivery, 1), by, queue_.now_ms(), true);
  }
  /// Returns what consumers have finished since the last call.
  WorkDone take_work_done() { return std::exchange(work_done_, {}); }

  void settle(Outcome outcome, std::span<const SettleRun> runs);
  /// Settles one delivery as a publish to amq.retry asks.
  void settle(OwnWord word);
  /// Takes back deliveries that have never reached their client.
  void take_back(ConsumerId consumer, std::span<const Delivery> deliveries);

  /// Call this when the queue begins to count deliveries. It stores the counters that were only in
  /// memory, so that a crash cannot lower them once they have been shown (retry-spec 44).
  void begin_counting();

  void begin_turn() {
    if (has_late_attempts_) [[unlikely]]
      store_attempts();
  }
  void check_disk() { paced_.check_disk(); }
  /// The queue has ended, so no settlement is expected any more.
  void end() { unacked_ = unacked_bytes_ = 0; }

 private:
  Lane& count_settled(const SettleRun& settled, Outcome outcome);
  void count_work(const WorkDone& done, Outcome outcome);
  void note_attempts(Outcome outcome, const SettleRun& settled);
  void note_attempts(AttemptKind kind, const SettleRun& settled, std::string_view error = {});
  void store_attempts();
  void settle_run(Outcome outcome, const SettleRun& settled, Return how);
  void settle_each(Outcome outcome, const SettleRun& settled);
  void end_withdrawn(Outcome outcome, const SettleRun& settled);
  void give_back(Lane& lane, Outcome outcome, const SettleRun& settled, Return how);
  bool may_halt() const;
  bool cannot_count() const { return queue_.counts_deliveries() && queue_.disk_refuses(); }
  bool has_reached_limit(const SettleRun& settled) const;
  uint32_t shown_count(const SettleRun& settled) const {
    return queue_.counts_deliveries() ? settled.counter : 0;
  }
  void requeue(Lane& lane, const SettleRun& settled, bool free);
  Ticket store_counter(Lane& lane, const Run& run, uint32_t counter);
  void put_back(Lane& lane, const SettleRun& settled);
  void put_back_requeued(Lane& lane, const Run& run, uint32_t counter, uint64_t body_bytes);
  void add_requeued(Lane& lane, const RequeuedRuns::Entry& entry);

  QueueContext& queue_;
  Lanes& lanes_;
  Answers& answers_;
  DeadLetterStage& dead_letters_;
  Expiry& expiry_;
  Retries& retries_;
  Consumers& consumers_;

  uint64_t unacked_ = 0, unacked_bytes_ = 0;
  bool uncounted_out_ = false;  // Deliveries from before begin_counting() may still be out.
  bool has_late_attempts_ = false;
  WorkDone work_done_;
  PacedRequeues paced_;
};

}  // namespace tarry
