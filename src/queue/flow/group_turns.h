#pragma once

#include <boost/container/deque.hpp>
#include <boost/unordered/unordered_flat_map.hpp>
#include <cstdint>
#include <memory>
#include <optional>
#include <set>
#include <string>

#include "queue/core/work_share.h"
#include "queue/flow/group_index.h"
#include "tarrymq/storage/due_index.h"

namespace tarry {

// The lists of a group without order, first to last (flow-spec 8): for each priority due retries,
// due planned messages, requeued ones and new ones, and then paced ones. An ordered group has one.
inline constexpr uint16_t kPacedRank = UINT16_MAX;
constexpr uint16_t rank_for(uint8_t priority, bool due, bool is_new) {
  return static_cast<uint16_t>((256 - priority) * 4 + (due ? 0 : 2) + (is_new ? 1 : 0));
}
constexpr bool is_rank_of_new(uint16_t rank) { return rank % 2 == 1 && rank != kPacedRank; }

/// Decides which group delivers next, and which of its messages (flow-spec 6 to 25). A group that
/// may deliver stands in a line. One that waits for a time has a wake-up, and one that waits for an
/// event is nowhere until review() is called for it.
class GroupTurns {
 public:
  /// What a delivery's end has met in its group.
  struct Standing {
    uint64_t identity = 0;  // counts once in the queue's streak
    bool under_breaker = false, spared = false, had_failed = false;
    std::optional<std::string> failed_first_probe{};  // the group's key
  };
  struct Counts {
    uint64_t groups = 0, halted = 0, breakers_open = 0, without_key = 0;
    uint64_t behind_plans = 0;  // ordered groups whose ready messages wait behind a planned job
    uint64_t breakers_since_ms = 0;  // when `breakers_open` last rose from 0
    uint64_t deliverable = 0;  // the ready messages that their groups would let go now
  };

  GroupTurns(QueueContext& queue, WorkShare& work, ScratchPages& pages, GroupIndex& index,
             const Breaker& queue_breaker)
      : queue_(queue), work_(work), pages_(pages), index_(index), queue_breaker_(queue_breaker) {
    configure();
  }

  const Counts& counts() const { return counts_; }
  bool is_ordered(const Group& group) const { return ordered_ && group.key_bytes > 0; }
  /// Returns false if no breaker and no operator holds any group back.
  bool may_hold_some() const {
    return counts_.breakers_open > 0 || !exceptions_by_hash_.empty() || !purging_.empty();
  }
  /// Call this when the settings have changed. Restrictions apply at once, and the groups that may
  /// go on are found in the background.
  void configure();
  void close_breakers();
  /// Another party is to blame for the streak of this message's group.
  void acquit(uint64_t message);
  void review_all() { reviewed_ = 0; }

  // -- For Groups

  /// Finds or adds a group. An empty one with order waits until `ticket` has passed.
  Ref group_for(std::string_view key, Ticket ticket);
  void set_state(Group& group, Member& member, Member::State state);
  /// Puts a group where it belongs after any change. It may forget an empty one.
  void review(Ref ref) { review(ref, index_.group(ref)); }
  void review(Ref ref, Group& group);
  /// Holds a group until all that is logged is durable (flow-spec 14). Returns false if there is
  /// nothing to wait for. A review() must follow.
  bool wait_for_sync(Ref ref);
  /// Returns the member that is next, or 0.
  Ref next(Want want);
  void note_delivery(Group& group, const Member& member, uint64_t message);

  // -- For Flow

  bool has_turn() const;
  /// Under the queue's open breaker, this says that a group which has not failed has a new message.
  bool has_untried() const { return index_.first_in(Line::fresh) != 0; }
  bool has_new() const { return index_.first_in(Line::fresh) || index_.first_in(Line::failed); }
  /// Returns true if the newcomer of the queue's breaker is ready, and its group lets it go.
  bool has_newcomer() { return queue_newcomer() != 0; }
  /// Returns the ticket that a group with ready messages waits for, or 0.
  Ticket awaited_ticket() const {
    return gates_.empty() || gates_.front().ticket > awaited_ ? 0 : awaited_;
  }
  /// Returns true if the breaker of the message's group is open. Unless it has to be `certain`, it
  /// is enough that the group has failed and nothing shows that it can succeed.
  bool is_down(uint64_t message, bool certain);
  /// Failures add to no streak while `under_queue_breaker` is set.
  Standing note_settled(uint64_t message, const Ending& ending, bool under_queue_breaker);
  /// This is note_settled() for acknowledgements.
  void note_successes(uint64_t first_message, uint32_t count);
  void note_late_success(uint64_t message);
  /// Lets the groups go on whose wait is over.
  void wake();
  /// Returns when wake() has to be called next, and asks for the syncs that groups wait for.
  uint64_t end_turn();

  // -- For operators

  GroupLook look_at(std::string_view key);
  /// Returns nothing for a slot without a key or without messages.
  std::optional<GroupLook> look_at_slot(size_t slot, uint64_t messages_min);
  size_t slot_count() const { return index_.slot_count(); }
  /// A group delivers nothing while it is purged.
  void set_purging(std::string_view key, bool purging);

 private:
  /// What holds a group back at present.
  struct Hold {
    GroupState state = GroupState::ready;
    uint64_t until_ms = 0;  // 0 if it waits for an event
    uint64_t allowance = 0;  // the deliveries that it may have once it is ready
  };
  struct Gate {
    Ticket ticket;
    uint64_t groups;  // at the front of Line::gated
  };

  const FlowSettings& settings() const { return *queue_.settings().flow; }
  const GroupException* exception_of(const Group& group) const;
  const std::optional<Rate>& rate_of(const Group& group) const;
  bool breaker_is_open(const Group& group) const {
    return group.breaker.is_open() && group.streak >= closed_below_;
  }
  /// A success passes its count of 1.
  void close_breaker(Group& group, uint32_t successes = 0);
  /// Returns true if no setting, failure or operator can hold the group back.
  bool is_free(const Group& group) const {
    return !limited_ && group.streak == 0 && !group.has_failed && purging_.empty() &&
           (exceptions_by_hash_.empty() || !exception_of(group));
  }
  void review_fully(Ref ref);
  Ref choose(Want want);
  bool begins_with_plan(const Group& group);
  Hold hold_of(const Group& group);
  void allow(Group& group, uint64_t deliveries);
  Ref next_of(const Group& group, Want want);
  Ref list_to_probe(const Group& group, Ref first);
  Ref ready_newcomer(const Breaker& breaker);
  Ref queue_newcomer();
  Ref oldest_in_lines(Want want);
  Ref next_with_new(Want want);
  Ref next_in_line(Want want);
  void wake_at(Ref ref, uint64_t time_ms);
  void open_gates();
  GroupLook look_at(const Group& group, std::string key);

  QueueContext& queue_;
  WorkShare& work_;
  ScratchPages& pages_;
  GroupIndex& index_;
  const Breaker& queue_breaker_;

  Counts counts_;
  std::shared_ptr<const GroupExceptions> exceptions_;
  boost::unordered_flat_map<uint64_t, const GroupException*> exceptions_by_hash_;
  std::unique_ptr<DueIndex> wake_ups_;  // An entry's `counter` is the group.
  boost::container::deque<Gate> gates_;
  Ticket awaited_ = 0;
  size_t reviewed_ = SIZE_MAX;  // The slots from this one on have yet to learn of new settings.
  std::set<uint64_t> purging_;  // hashes
  Breaker usual_;  // It never opens, and learns from the streaks of all groups.
  uint32_t next_streak_ = 1, closed_below_ = 0;
  RateBucket pace_;  // of the messages that came back while the disk refused writes
  bool again_is_next_ = true;
  bool ordered_ = false, limited_ = false;  // by the settings: with order, a limit or a rate
};

}  // namespace tarry
