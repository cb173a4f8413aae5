#pragma once

#include <cstdint>
#include <optional>
#include <utility>

#include "queue/ids/announced_acks.h"
#include "queue/ids/known_ids.h"
#include "queue/ids/withdrawals.h"

namespace tarry {

/// Decides what a publish or a cancel does to the messages with its id (job-spec 9 to 19). It
/// exists while the queue has ids or unfinished withdrawals. Other parts reach it through
/// QueueContext::ids.
class JobIds {
 public:
  /// For a queue without lanes, this may run on any thread.
  JobIds(const QueueParts& parts, Answers& answers);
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
  void announce(CommitAcks acks) { announced_.add(std::move(acks)); }

  // -- The turn

  /// Call this right before Answers::ask_barrier(). `messages` are all that may be live.
  void end_turn(uint64_t messages);
  /// Returns false if a clean stop has to wait.
  bool all_stored() const { return withdrawals_.all_stored(); }
  bool idle() const { return withdrawals_.idle() && known_.idle(); }
  void close();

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
  KnownIds known_;
  Withdrawals withdrawals_;
  AnnouncedAcks announced_;

  // What check() has found for note_stored().
  std::optional<IdHash> arriving_;
  bool replaces_ = false;
};

}  // namespace tarry
