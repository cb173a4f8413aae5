#pragma once

#include <cstdint>
#include <memory>

#include "queue/failures/message_facts.h"
#include "queue/jobs/record_walk.h"

// Applies a MessageFilter (retry-spec 48).
namespace tarry {

/// Checks the conditions on the counter and the times of a waiting message.
bool entry_matches(const MessageFilter& filter, const DueEntry& entry);
bool has_entry_conditions(const MessageFilter& filter);
/// Returns true if a retry leaves the entry, because the filter does not name it. That holds for a
/// job that was halted for its due time, and so has never failed (job-spec 7). The filter may be
/// null.
bool is_spared_by_retry(const MessageFilter* filter, const DueEntry& entry);
bool id_matches(const MessageFilter& filter, QueueId queue, uint8_t lane, const Position& position);
/// Checks all conditions other than the id, and for a waiting message those of entry_matches().
bool facts_match(const MessageFilter& filter, const QueueContext& queue, MessageFacts& facts);
/// Returns true if a message that does not match might do so, could its body be searched.
bool large_body_may_match(const MessageFilter& filter, const QueueContext& queue,
                          MessageFacts& facts);

/// Checks messages against a filter, and reads as little of each as it can.
class MessageMatcher {
 public:
  MessageMatcher(const QueueParts& parts, const MessageFilter& filter,
                 std::optional<WaitingAct> act = {});

  /// Returns `ok` if the message is in `state` and matches, and `none` if not. With `with_record`,
  /// facts() then has all about it.
  Fetch match(Lane& lane, const SegmentView& segment, const Position& position, MessageState state,
              bool with_record, bool alone = false);
  MessageFacts& facts() { return facts_; }
  /// Returns the queue in which the last match has failed.
  std::string_view origin() const { return origin_; }
  /// Returns true if entry_matches() is all that a waiting message needs.
  bool entry_decides() const;
  /// Returns what did not match only because `act` would leave it.
  const FaultsLeft& left() const { return left_; }
  uint64_t large_bodies() const { return large_bodies_; }

 private:
  const QueueParts parts_;
  const MessageFilter& filter_;
  const std::optional<WaitingAct> act_;
  FaultsLeft left_;
  uint64_t large_bodies_ = 0;  // as in Spared
  const bool needs_content_;
  MessageFacts facts_;
  std::string_view origin_;
};

/// Finds the waiting messages that a matcher accepts. It reads them in the order of the log, which
/// is many times faster than in the order of their due times, and keeps a bit for each.
class WaitingSieve final : public RecordWalk::Visitor {
 public:
  WaitingSieve(const QueueParts& parts, MessageMatcher& matcher)
      : parts_(parts), matcher_(matcher) {}

  /// Returns true once it has seen them all.
  bool advance() { return walk_.advance(parts_, *this); }
  bool has_moved() const { return walk_.has_moved(); }
  bool has(const DueEntry& entry) const;
  /// Does the same, and forgets the match.
  bool take(const DueEntry& entry);
  uint64_t left() const { return left_; }
  /// Lets a scan of the companion leave the others on the disk.
  const std::shared_ptr<DueChoice>& choice() const { return found_; }
  /// Returns how many of the matches that it has found are planned.
  uint64_t planned() const { return planned_; }

 private:
  RecordWalk::Next enter(const SegmentView& segment) override;
  RecordWalk::Next visit(Lane& lane, const SegmentView& segment, const Position& position,
                         Standing standing) override;

  const QueueParts parts_;
  MessageMatcher& matcher_;
  RecordWalk walk_;
  const std::shared_ptr<DueChoice> found_ = std::make_shared<DueChoice>();
  uint64_t left_ = 0, planned_ = 0;
};

}  // namespace tarry
