#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "queue/consumers/auto_deletion.h"
#include "queue/consumers/consumers.h"
#include "queue/consumers/settlement.h"
#include "queue/core/fifo.h"
#include "queue/flow/flow.h"

namespace tarry {

/// Delivers ready messages to a queue's consumers. Consumers decides who is next, and Lanes or
/// Flow which message. A pass fills one batch for each consumer and then sends all batches.
class Deliveries {
 public:
  Deliveries(QueueContext& queue, Lanes& lanes, Answers& answers, DeadLetterStage& dead_letters,
             Expiry& expiry, WaitingMessages& waiting, Consumers& consumers, Settlement& settlement,
             AutoDeletion& auto_deletion)
      : queue_(queue),
        lanes_(lanes),
        answers_(answers),
        dead_letters_(dead_letters),
        expiry_(expiry),
        waiting_(waiting),
        consumers_(consumers),
        settlement_(settlement),
        auto_deletion_(auto_deletion) {}

  // -- Consumers. A command for one that has already left does nothing.

  /// Returns the error if the consumer is refused.
  std::optional<PeerError> add_consumer(ConsumeRequest request);
  void remove_consumer(ConsumerId id);
  void set_paused(ConsumerId id, bool paused);
  void set_channel_limited(ConsumerId id, bool limited);
  void grant(ConsumerId id, uint32_t credits);
  /// A commit settles only after its publishes, but those need the room already.
  void expect_acks(std::span<const SettleRun> runs);
  /// A batch of this size has reached its connection on another shard.
  void note_arrived(ConsumerId id, uint64_t bytes);

  // -- Steps

  /// Runs one pass. Then it asks channels for credit that is needed, and returns what is not.
  void deliver();
  /// Returns true while the length limits and TTLs must wait, because a consumer with room is about
  /// to get a message (retry-spec 53). A turn then follows. `before_pass` says that the queue has
  /// changed since the last pass, so that any message may be deliverable.
  bool come_first(bool before_pass = false);
  /// The queue has ended. Cancels all consumers, in slices if there are many.
  void end();
  void close() {
    memory_timer_.cancel();
    first_timer_.cancel();
    credit_timer_.cancel();
  }

 private:
  bool has_deliverable() const {
    return queue_.flow ? queue_.flow->may_deliver() : lanes_.highest_ready() != nullptr;
  }
  void run_pass();
  void wait_in_line();
  bool rejections_outrun_disk();
  void serve(Consumer& consumer);
  uint32_t take_fresh(Lane& lane, Consumer& consumer, uint32_t most);
  uint32_t take_returns(Lane& lane, Consumer& consumer, uint32_t most);
  bool take_one(Lane& lane, Consumer& consumer);
  uint32_t take_in_turns(Consumer& consumer, uint32_t most);
  bool take_chosen(Consumer& consumer);
  bool take_head(Lane& lane, Head& head, Consumer& consumer);
  bool is_early(Lane& lane, Head& head);
  void kill_expired(Lane& lane, Head& head);
  void count_delivered(Consumer& consumer, uint32_t count, uint64_t bytes, uint64_t redelivered);
  std::string_view error_of(Lane& lane, const Fetched& fetched);
  void send_batches();
  void tend_credit();
  void ask_for_credit();

  QueueContext& queue_;
  Lanes& lanes_;
  Answers& answers_;
  DeadLetterStage& dead_letters_;
  Expiry& expiry_;
  WaitingMessages& waiting_;
  Consumers& consumers_;
  Settlement& settlement_;
  AutoDeletion& auto_deletion_;

  LazyTimer memory_timer_;  // runs while deliveries wait for memory
  LazyTimer first_timer_;   // runs while they come first
  LazyTimer credit_timer_;  // runs while only some channels have been asked for credit
  bool asks_all_ = false;   // that has not been enough
  bool in_line_ = false;    // the next pass waits in the shard's line
  uint64_t round_ends_ms_ = 0, published_before_round_ = 0;
  Ticket awaited_ = 0;  // This and the next are for Flow::delivers_soon().
  uint8_t syncs_ = 0;
  // These belong to the current pass.
  std::vector<ConsumerId> served_;  // have something in their batch
  Fifo<std::string> error_texts_;   // the batches point at these
  uint64_t pass_bytes_ = 0;         // what one consumer may get
  bool blocked_ = false;            // the next message has to wait; a turn follows when it can go
};

}  // namespace tarry
