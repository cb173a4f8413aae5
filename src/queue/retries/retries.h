#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <random>
#include <vector>

#include "queue/core/answers.h"
#include "queue/core/fifo.h"
#include "queue/dead_letters/dead_letter_stage.h"
#include "queue/ready/expiry.h"
#include "queue/retries/jitter_burst.h"
#include "queue/retries/verdict.h"
#include "queue/retries/waiting_messages.h"

namespace tarry {

/// Gives a message that judge() has delayed its delay, and parks it in WaitingMessages. In a strict
/// group it may wait for an operator instead.
///
/// Age and expiry are in the message's record. If that has to be read from the disk first, the
/// rejection is *undecided* and is taken up again in a later turn.
///
/// A message that a deadline would kill is *reprieved*: it stays out until the LateAnswer for its
/// delivery comes, which may be an acknowledgement (job-spec 22).
class Retries {
 public:
  Retries(QueueContext& queue, Lanes& lanes, Answers& answers, DeadLetterStage& dead_letters,
          const Expiry& expiry, WaitingMessages& waiting);

  /// Returns true if the queue delays messages that come back this way (retry-spec 39).
  bool delays(Outcome outcome) const;
  /// Returns how many messages wait, including the undecided ones.
  uint64_t waiting_count() const { return waiting_.count() + undecided_.size(); }
  bool has_undecided() const { return !undecided_.empty(); }
  bool idle() const { return undecided_.empty() && waiting_replies_.empty() && reprieved_.empty(); }
  uint64_t reprieved_count() const { return reprieved_.size(); }
  uint64_t reprieved_bytes() const { return reprieved_bytes_; }
  /// Returns true if a message that was rejected at or before this time is still undecided.
  bool has_undecided_from(uint64_t time_ms) {
    return !undecided_.empty() && undecided_.front().rejected_ms <= time_ms;
  }
  /// Returns true if the message has passed its maximum age (retry-spec 34).
  bool is_too_old(const RecordView& record) const;
  bool is_undecided(uint8_t lane, const Position& position);

  /// `word` has the delay and the error text that a consumer has given, and gets its confirm here.
  void reject(Lane& lane, const SettleRun& settled, const DeliveryEnd& end, OwnWord* word);
  /// Ends delivered messages, and confirms the `word` that has settled them.
  void end_delivered(Lane& lane, const Run& run, EndCause cause, uint32_t counter,
                     const OwnWord* word);
  /// Ends the reprieved message if it is withdrawn by now, or if it has waited for this answer.
  void end_reprieve(const LateAnswer& answer);
  /// Sends the reply when all settlements so far have been decided and are durable.
  void reply_when_durable(PendingReply reply);

  void begin_turn() {
    if (!undecided_.empty() || !waiting_replies_.empty()) decide_again();
  }
  void purge(EndCause cause);
  /// The queue has ended. Refuses the confirms of undecided rejections.
  void end();

 private:
  struct Rejection {
    uint8_t lane;
    DeliveryEnd end;
    Position position;
    uint32_t body_bytes;
    uint32_t delay_ms;  // is fixed at once, because the settings may change while it is undecided
    uint64_t rejected_ms;
    std::unique_ptr<OwnWord> word = nullptr;  // set if it came as a publish to amq.retry
    uint32_t count = 1;                       // of neighbours, if their records need not be read
  };
  struct Reprieve {
    OwnWord word;
    EndCause cause;
  };

  void decide(Lane& lane, Rejection rejection);
  void decide_again();
  RecordFacts facts_of(Rejection& rejection, const RecordView& record) const;
  std::string key_of(const Rejection& rejection, const RecordView& record) const;
  uint32_t delay_ms_of(const DeliveryEnd& end, std::optional<uint64_t> asked_ms);
  void park(Lane& lane, const Rejection& rejection, const RecordView* record, bool halt);
  void forget_undecided(Answers::Verdict verdict);
  void release_replies();

  QueueContext& queue_;
  Lanes& lanes_;
  Answers& answers_;
  DeadLetterStage& dead_letters_;
  const Expiry& expiry_;
  WaitingMessages& waiting_;

  Fifo<Rejection> undecided_;
  LazyContainer<std::map<uint64_t, Reprieve>> reprieved_;  // by message_id()
  uint64_t reprieved_bytes_ = 0;
  std::vector<PendingReply> waiting_replies_;  // wait until nothing is undecided
  // This engine has only 8 bytes of state. Its low bits are poor and are not used.
  std::linear_congruential_engine<uint64_t, 6364136223846793005, 1442695040888963407, 0> jitter_;
  JitterBurst burst_;
};

}  // namespace tarry
