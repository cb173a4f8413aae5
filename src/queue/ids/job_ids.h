#pragma once

#include <cstdint>
#include <optional>

#include "queue/ids/announced_acks.h"
#include "queue/ids/known_ids.h"
#include "queue/ids/withdrawals.h"

namespace tarry {

/// Decides what a publish or a cancel does to the messages with its id (job-spec 9 to 19). It
/// exists while the queue has ids. Other parts reach it through QueueContext::ids.
class JobIds {
 public:
  /// For a queue without lanes, this may run on any thread.
  JobIds(const QueueParts& parts, Answers& answers, Withdrawals& withdrawals);
  ~JobIds() { queue_.ids = nullptr; }
  JobIds(const JobIds&) = delete;
  JobIds& operator=(const JobIds&) = delete;

  KnownIds& known() { return known_; }

  // -- Publishes and cancels

  enum class Check : uint8_t {
    store,     ///< Call note_stored() right after the record has been appended.
    answered,  ///< It was a duplicate, or has been refused.
    wait,      ///< The ids are not known yet.
  };
  /// `moved` says that the message has been in a queue before (job-spec 15).
  Check check(const PublishRequest& request, bool moved, bool may_wait);
  /// Returns false if the publish must not be confirmed, because it may have replaced too little.
  bool note_stored(const Lane& lane, const Position& position, const RecordParts& record);
  void cancel(const CancelRequest& request);
  AnnouncedAcks& announced() { return announced_; }

  // -- The turn

  /// `messages` are all that may be live.
  void end_turn(uint64_t messages);
  bool idle() const { return known_.idle(); }
  void close() { known_.clear(); }

 private:
  struct Withdrawn {
    uint64_t count = 0;
    bool all_in_time = true;
  };

  Check check_duplicate(const PublishRequest& request, const IdHash& id);
  bool keep_origin(const PublishRequest& duplicate);
  /// Returns nothing if the index has failed. `successor` is null for a cancel.
  std::optional<Withdrawn> withdraw(const IdHash& id, const IdIndex::Entry* successor);

  QueueContext& queue_;
  Lanes& lanes_;
  Answers& answers_;
  DeadLetterStage& dead_letters_;
  Withdrawals& withdrawals_;
  KnownIds known_;
  AnnouncedAcks announced_;

  // What check() has found for note_stored().
  std::optional<IdHash> arriving_;
  bool replaces_ = false;
};

}  // namespace tarry
