#pragma once

#include <cstdint>
#include <memory>

#include "queue/core/due_entries.h"
#include "queue/core/fifo.h"
#include "queue/core/lazy_timer.h"
#include "queue/core/work_share.h"
#include "queue/dead_letters/dead_letter_stage.h"
#include "queue/ready/lanes.h"

namespace tarry {

/// Length limits and TTLs wait this long for consumers that have room (retry-spec 53).
inline constexpr uint64_t kServedFirstMsMax = 1000;

/// Kills ready messages when their TTL ends, wherever they are in the queue (retry-spec 26). Most
/// messages expire in the order of the log, so it is enough to watch the head of each lane, and the
/// first message behind each backlog that has kept a longer TTL. The others get an entry in an
/// index. Waiting messages expire in WaitingMessages.
class Expiry {
 public:
  enum class Attempt : uint8_t {
    killed,
    no_room,    ///< The dead-letter stage is full.
    no_budget,  ///< The shard has done enough background work in this turn.
  };

  Expiry(QueueContext& queue, Lanes& lanes, WorkShare& work, DeadLetterStage& dead_letters)
      : queue_(queue), lanes_(lanes), work_(work), dead_letters_(dead_letters) {
    queue.expiry = this;
  }

  bool applies_to(const Lane& lane) const {
    return queue_.ttl_ms() != UINT64_MAX || lane.own_ttl_seen;
  }
  /// A TTL of 0 lets a message be delivered at once, but not again after it `came_back`.
  bool has_expired(const Fetched& fetched, bool came_back) const;
  /// Kills the head of a lane, which a delivery or a get has found expired.
  Attempt kill_head(Lane& lane, Head& head);

  // -- What the other parts report

  void note_published_without_ttl(Lane& lane) {
    lane.greatest_own_expiry = UINT64_MAX;
    if (queue_.ttl_ms() != UINT64_MAX) note_ttl(queue_.ttl_ms());
  }
  /// `first` says that the lane had no fresh message before this one.
  void note_published_with_ttl(Lane& lane, const Position& position, const PublishRequest& request,
                               bool first);
  /// These messages are ready again, or are retries that were postponed while their records could
  /// not be read. Their records are read later to find their expiry.
  void watch(Lane& lane, const Run& run, uint64_t postponed_until_ms = 0) {
    if (applies_to(lane)) checks_.push_back({lane.number, run, postponed_until_ms});
  }
  /// Call this when present messages may expire at other times than before.
  void note_new_rules();
  size_t unchecked_count() const { return checks_.size(); }
  /// Returns the first expiry that the checks of postponed retries have found since the last call.
  uint64_t take_first_postponed_expiry_ms() {
    return std::exchange(first_postponed_expiry_ms_, UINT64_MAX);
  }

  // -- Steps

  /// Kills what has expired. The TTLs stand still while a consumer can take a message.
  void expire(bool consumer_can_take);
  /// Returns true if a message may expire unless this turn delivers it.
  bool has_ttl_zero() const { return has_ttl_zero_ || queue_.ttl_ms() == 0; }
  /// Returns true, once, after expire() has found a postponed retry that expires before it is due.
  bool take_postponed_expiry() { return std::exchange(postponed_expires_, false); }
  /// Asks for a turn at the next expiry.
  void set_timer();
  bool idle() const {
    return !fresh_index_ && !old_fresh_index_ && !came_back_index_ && checks_.empty() &&
           !timer_.scheduled() && !has_ttl_zero_;
  }
  void purge();
  void close();

 private:
  struct Check {
    uint8_t lane;
    Run run;  // An empty one stands for all that came back, from its position on.
    uint64_t postponed_until_ms;
  };

  /// The next pass may come in a later turn, so the TTLs stand still from the publish on.
  void note_ttl(uint64_t ttl_ms) {
    has_ttl_zero_ |= ttl_ms == 0;
    stands_since_ms_ = std::min(stands_since_ms_, queue_.now_ms());
  }
  uint64_t due_until_ms() const { return std::min(queue_.now_ms(), stands_since_ms_ - 1); }
  void watch_again();
  void watch_from(Lane& lane, uint64_t key);
  void run_checks();
  bool search_recovered(Lane& lane);
  void index(const Lane& lane, const Fetched& fetched);
  void add_entry(const DueEntry& entry, std::unique_ptr<DueIndex>& index);
  void drop_stale_entries();
  void expire_indexed();
  void expire_entry(const DueEntry& entry);
  void expire_heads(Lane& lane, bool ttl_zero_too);
  void expire_behind_backlog(Lane& lane, uint32_t segment, bool ttl_zero_too);
  bool is_over(const Fetched& fetched, bool ttl_zero_too) const;

  QueueContext& queue_;
  Lanes& lanes_;
  WorkShare& work_;
  DeadLetterStage& dead_letters_;

  /// Fresh messages that expire by their own TTL before some message ahead of them does.
  std::unique_ptr<DueIndex> fresh_index_;
  std::unique_ptr<DueIndex> old_fresh_index_;  // its live entries are on their way to that one
  /// Messages that came back. These entries depend on the queue's TTL.
  std::unique_ptr<DueIndex> came_back_index_;
  Fifo<Check> checks_;
  uint64_t first_postponed_expiry_ms_ = UINT64_MAX, stands_since_ms_ = UINT64_MAX;
  LazyTimer timer_;
  bool has_ttl_zero_ = false;
  bool fresh_index_outdated_ = false;  // It may be from before the TTLs waited for due times.
  bool postponed_expires_ = false;
};

}  // namespace tarry
