#pragma once

#include <functional>
#include <map>
#include <vector>

#include "queue/jobs/message_match.h"
#include "queue/jobs/queue_job.h"
#include "queue/queue_parts.h"
#include "tarrymq/queue/waiting.h"

namespace tarry {

/// Redelivers, postpones, dead-letters or drops waiting messages (retry-spec 37). It visits the
/// messages that were waiting when it began, in order of due time. It takes its matches out of the
/// companion in small groups and handles each group in the same turn, so a message is always in the
/// companion, in the queue, or in a move that knows its origin.
class WaitingAction final : public QueueJob {
 public:
  WaitingAction(const QueueParts& parts, WaitingOrder order,
                std::function<void(WaitingOutcome)> done);
  bool step() override;
  void queue_gone() override;
  void move_done(uint64_t token, DeadLetterResult result) override;
  bool scans() const override { return true; }
  bool holds_scan() const override { return state_ == State::scanning || state_ == State::match; }
  bool empties_companion() const override {
    return drops_all() && (state_ == State::scan || holds_scan());
  }

 private:
  struct Read : Fetched {
    std::string error, attempts;
  };

  enum class State : uint8_t {
    start,
    first_barrier,
    sieve,
    scan,
    scanning,
    match,
    moves,
    last_barrier,
    done
  };
  Companion* companion() const { return parts_.waiting.companion(); }
  bool advance();
  bool drops_all() const { return order_.act == WaitingAct::drop && !order_.filter; }
  /// Returns how many more messages the order's limit allows.
  uint64_t room() const {
    return order_.limit - (outcome_.affected + outcome_.failed + moving_.size());
  }
  bool earlier_ones_are_parked();
  bool redelivered_ones_are_back() const;
  bool start();
  bool scan();
  bool match_some();
  bool wanted(const DueFound& found);
  bool is_selected(const DueEntry& entry) const;
  Fetch read(Lane& lane, const Position& position, Read& out) const;
  bool keeps_its_time(const DueEntry& entry, const Read& read) const;
  bool may_expire() const;
  bool needs_record() const {
    return order_.act == WaitingAct::dead_letter || order_.act == WaitingAct::retime ||
           (order_.act == WaitingAct::postpone && may_expire());
  }
  void treat(std::span<DueFound> taken, const std::vector<Read>& fetched);
  void drop(Lane& lane, const DueEntry& entry);
  void redeliver(Lane& lane, const DueFound& found);
  void postpone(Lane& lane, DueEntry entry, uint64_t expires_ms);
  void park_until(Lane& lane, DueEntry& entry, uint64_t due_ms, uint64_t expires_ms);
  void dead_letter(Lane& lane, const DueFound& found, const Read& read);
  void finish();

  const QueueParts parts_;
  const WaitingOrder order_;
  const std::function<void(WaitingOutcome)> done_;
  MessageFilter by_place_;  // the order's filter, with the ids that the matcher understands
  std::optional<MessageMatcher> matcher_;
  std::optional<WaitingSieve> sieve_;  // unless the entries alone decide what matches
  State state_ = State::start;
  WaitingOutcome outcome_;
  uint64_t trash_room_bytes_ = 0;
  uint64_t asked_ms_ = 0;
  uint64_t paced_from_ms_ = 0;   // when the first message of a redelivery at a rate was due
  uint64_t redelivered_ms_ = 0;  // the due time of the last redelivered message; 0 if none
  bool early_pass_ = false;      // the first pass did not wait for the first barrier
  bool second_pass_ = false;
  uint64_t last_sequence_ = 0;  // later entries are not part of the action
  DueKey from_;
  std::vector<DueFound> found_;
  size_t next_ = 0;
  bool whole_ = true;
  bool outdated_ = false;                // a read has failed since found_ was filled
  std::map<uint64_t, DueEntry> moving_;  // by token
  uint64_t moving_bytes_ = 0;
};

/// Recomputes when each waiting message leaves, after the queue's TTL has changed (retry-spec 26)
/// or the clock has been stepped (job-spec 27).
void retime_waiting(const QueueParts& parts);

/// Removes the companion's stale entries, unless a job is doing that.
void tidy_waiting(const QueueParts& parts);

}  // namespace tarry
