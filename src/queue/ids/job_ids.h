#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <set>

#include "queue/ids/failed_jobs.h"
#include "queue/ids/holders.h"
#include "queue/ids/known_ids.h"
#include "queue/ids/withdrawals.h"
#include "tarrymq/queue/message_record.h"

namespace tarry {

/// Decides what a publish or a cancel does to the messages with its id (job-spec 9 to 19, 28). It
/// exists while the queue has ids. Other parts reach it through QueueContext::ids.
class JobIds final : public LetterWatcher {
 public:
  /// For a queue without lanes, this may run on any thread.
  JobIds(const QueueParts& parts, Answers& answers, Withdrawals& withdrawals);
  ~JobIds() override { queue_.letter_watcher = queue_.ids = nullptr; }
  JobIds(const JobIds&) = delete;
  JobIds& operator=(const JobIds&) = delete;

  /// Call this when the queue's settings have changed.
  void configure();
  KnownIds& known() { return known_; }
  Holders& holders() { return holders_; }
  FailedJobs& failed() { return failed_; }

  // -- Publishes and cancels

  enum class Check : uint8_t {
    store,     ///< Call note_stored() right after the record has been appended.
    answered,  ///< It was a duplicate or superseded, or has been refused.
    wait,      ///< The ids are not known yet.
  };
  /// `moved` says that the message has been in a queue before (job-spec 15). `held_earlier` is as
  /// in Holders::Sender.
  Check check(const PublishRequest& request, bool moved, bool may_wait,
              const HeldMessages* held_earlier);
  /// Returns false if the publish must not be confirmed, because it may have replaced too little.
  bool note_stored(const Lane& lane, const Position& position, const RecordParts& record);
  /// The caller confirms it. Unless it is refused, that has to wait for the disk.
  Answers::Verdict cancel(const CancelRequest& request);
  void note_letter(const DeadLetter& letter) override;

  // -- What a move brings (moved_jobs.cc). `published_ms` is the record's, in broker time.

  /// Returns false if it has answered the job, because that is not to be stored.
  bool admits_moved_job(const PublishRequest& job, const MessageRecord& record,
                        uint64_t published_ms);
  /// Withdraws the messages that give way to a stored job. These two return false if the index has
  /// failed.
  bool end_moved_job(const PublishRequest& job, const MessageRecord& record, uint64_t published_ms);
  /// Takes a cancel or a failed job.
  bool take_moved_word(const MessageRecord& record, uint64_t published_ms);

  // -- The turn

  /// `messages` are all that may be live or dying.
  void end_turn(uint64_t messages);
  bool idle() const { return known_.idle() && failed_.idle(); }
  void close() { known_.clear(); }

 private:
  struct Withdrawn {
    uint64_t count = 0;
    bool all_in_time = true;
  };

  std::optional<uint64_t> key_in(ByteSpan header) const;
  bool is_superseded(const PublishRequest& retry);
  bool may_come_again(const PublishRequest& request) const;
  bool only_waits_here(const PublishRequest& request, const PropertiesView& view) const;
  Check check_duplicate(const PublishRequest& request, const IdHash& id,
                        const Holders::Sender& sender);
  bool has_live_copy(uint64_t message) const;
  bool keep_origin(const PublishRequest& duplicate);
  /// Returns nothing if the index has failed. `successor` is null for a cancel.
  std::optional<Withdrawn> withdraw(const IdHash& id, const IdIndex::Entry* successor,
                                    ConnectionId by,
                                    const std::function<bool(const IdIndex::Entry&)>& only = {});
  void supersede_dying(uint64_t message);
  void note_word(uint64_t key);
  void end_turn_of_words();
  uint64_t last_word_ms(uint64_t key);
  bool gives_way(const IdIndex::Entry& entry, uint64_t published_ms) const;

  QueueContext& queue_;
  Lanes& lanes_;
  Answers& answers_;
  DeadLetterStage& dead_letters_;
  Withdrawals& withdrawals_;
  KnownIds known_;
  Holders holders_;
  FailedJobs failed_;
  std::set<uint64_t> superseded_dying_;  // messages, until their letters have been made
  std::map<uint64_t, uint64_t> copies_;  // the message that a worker has published for one it held
  std::map<uint64_t, uint64_t> new_words_, unstored_words_;  // their times by key
  LazySweep dying_sweep_, copies_sweep_;

  // What check() has found for note_stored().
  std::optional<IdHash> arriving_;
  std::optional<uint64_t> copied_;
  ConnectionId publisher_;
  bool replaces_ = false;
};

}  // namespace tarry
