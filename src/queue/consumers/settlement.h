#pragma once

#include <cstdint>
#include <span>
#include <utility>

#include "queue/consumers/consumers.h"
#include "queue/consumers/looks.h"
#include "queue/failures/attempt_history.h"
#include "queue/flow/terms.h"
#include "queue/ready/lanes.h"
#include "queue/retries/retries.h"

namespace tarry {

/// Handles the messages that come back while the disk refuses writes (retry-spec 28,
/// docs/reference/guarantees.md). Their attempt cannot be counted, so no delivery limit would end a
/// loop of rejections. They are therefore delivered again at a limited rate.
class PacedRequeues {
 public:
  PacedRequeues(QueueContext& queue, Lanes& lanes) : queue_(queue), lanes_(lanes) {}

  /// Requeues messages with the counter that they had, and writes nothing.
  void requeue(Lane& lane, const Run& run, uint32_t counter, uint64_t body_bytes);
  /// Allows the next redeliveries, or all of them once the disk works. Call it at each disk check.
  void check_disk();

 private:
  void pace_unstored_requeues(Lane& lane);

  QueueContext& queue_;
  Lanes& lanes_;
  uint64_t last_log_ms_ = 0, unlogged_ = 0;
};

/// Counts the messages that are with consumers, and carries out what judge() decides
/// when a delivery ends (retry-spec sections 2 and 3).
class Settlement {
 public:
  Settlement(QueueContext& queue, Lanes& lanes, Answers& answers, const Expiry& expiry,
             Retries& retries, Consumers& consumers)
      : queue_(queue),
        lanes_(lanes),
        answers_(answers),
        expiry_(expiry),
        retries_(retries),
        consumers_(consumers),
        paced_(queue, lanes) {}

  /// A reprieved message still counts, because its worker may yet acknowledge it.
  uint64_t unacked() const { return unacked_ + retries_.reprieved_count(); }
  uint64_t unacked_bytes() const { return unacked_bytes_ + retries_.reprieved_bytes(); }
  bool idle() const { return unacked_ == 0 && !has_late_attempts_; }
  void note_delivered(uint64_t count, uint64_t body_bytes) {
    unacked_ += count;
    unacked_bytes_ += body_bytes;
  }
  /// Completes redeliveries, whose counts a quorum queue shows in two headers (retry-spec 55).
  void note_redelivered(std::span<Delivery> deliveries) const {
    if (queue_.identity.type == QueueType::quorum) add_counts(deliveries);
  }
  /// Sets `is_last` (retry-spec 58). Call it after note_redelivered().
  void mark_last_attempts(std::span<Delivery> deliveries) const;
  void note_got(Delivery& delivery, ConnectionId by) {
    note_redelivered({&delivery, 1});
    if (queue_.settings().is_protected) mark_last_attempts({&delivery, 1});
    looks_.note_deliveries({&delivery, 1});
    note_delivered(1, delivery.record.body.size());
    consumers_.other_workload({})->add(std::span(&delivery, 1), by, queue_.now_ms(), true);
  }
  Looks& looks() { return looks_; }
  /// Returns what consumers have finished since the last call.
  WorkDone take_work_done() { return std::exchange(work_done_, {}); }

  void settle(Outcome outcome, std::span<const SettleRun> runs);
  /// Settles one delivery as a publish to amq.retry asks.
  void settle(OwnWord word);
  /// Takes back deliveries that have never reached their client.
  void take_back(ConsumerId consumer, std::span<const Delivery> deliveries);

  /// Call this when the queue begins to count deliveries. It forgets the requeues that did not
  /// count (retry-spec 44).
  void begin_counting();

  void begin_turn() {
    if (has_late_attempts_) [[unlikely]]
      store_attempts();
  }
  void check_disk() { paced_.check_disk(); }
  /// The queue has ended, so no settlement is expected any more.
  void end() { unacked_ = unacked_bytes_ = 0; }

 private:
  void add_counts(std::span<Delivery> deliveries) const;
  DeliveryEnd end_of(Outcome outcome, const SettleRun& settled, const Position& position) const;
  void store_failures(Lane& lane, const Run& run, const DeliveryEnd& end) const;
  Lane& count_settled(const SettleRun& settled, Outcome outcome);
  void count_work(const WorkDone& done, Outcome outcome);
  void note_attempts(Outcome outcome, const SettleRun& settled);
  void note_attempts(AttemptKind kind, const SettleRun& settled, std::string_view error = {});
  void store_attempts();
  void count_return(Outcome outcome, const SettleRun& settled);
  bool has_cancelled(const SettleRun& settled);
  void settle_run(Outcome outcome, const SettleRun& settled, Return how);
  bool is_look(Outcome outcome, const SettleRun& settled);
  Ending ending_of(Outcome outcome, const SettleRun& settled);
  void settle_each(Outcome outcome, const SettleRun& settled);
  Return weigh(const SettleRun& settled, const Position& position, Ending ending,
               std::string_view error = {});
  void carry_out(Lane& lane, const SettleRun& settled, DeliveryEnd end, OwnWord* word = nullptr);
  void requeue(Lane& lane, const SettleRun& settled, bool free);
  std::vector<SettleRun> without_uncounted(std::span<const SettleRun> runs);

  QueueContext& queue_;
  Lanes& lanes_;
  Answers& answers_;
  const Expiry& expiry_;
  Retries& retries_;
  Consumers& consumers_;

  uint64_t unacked_ = 0, unacked_bytes_ = 0;
  bool uncounted_out_ = false;  // Deliveries from before begin_counting() may still be out.
  bool has_late_attempts_ = false;
  WorkDone work_done_;
  PacedRequeues paced_;
  Looks looks_{queue_};
};

}  // namespace tarry
