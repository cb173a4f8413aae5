#pragma once

#include <algorithm>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string_view>
#include <utility>
#include <vector>

#include "queue/core/queue_context.h"
#include "queue/ready/lane.h"

namespace tarry {

/// What is left of a queue's lanes while it sleeps.
struct SleepingLanes {
  std::unique_ptr<MessageLog> log;  // null if there is no lane
  uint64_t transient_seen = 0, persistent_seen = 0;
  uint8_t number = 0;
};

inline constexpr uint8_t kQuorumPriorityDefault = 4, kQuorumPriorityMax = 31;

/// Owns the lanes of a queue, one for each priority. A lane is created with its first message.
///
/// A lane's number is its priority, except that a quorum queue has its default priority in lane 0,
/// and the lower ones in the lanes 1 to 4. Before format 17, lane 0 had all of its messages, and
/// those of a high priority were marked as urgent.
class Lanes {
 public:
  using List = std::vector<std::unique_ptr<Lane>>;
  using SeeParked = std::function<void(const RecoveredPark&)>;
  using SeeDying = std::function<void(const RecoveredDying&)>;

  explicit Lanes(QueueContext& queue) : queue_(queue) {}

  // -- Finding and opening

  /// Returns the lanes that exist, lowest priority first.
  const std::vector<Lane*>& all() const { return existing_; }
  Lane* find(uint8_t number) const {
    return number < by_number_.size() ? by_number_[number].get() : nullptr;
  }
  /// Returns the lane of a message that is known to be in this queue.
  Lane& at(uint8_t number) const { return *by_number_[number]; }
  /// Returns the lane if it has a record at `position` that is not withdrawn, and null otherwise.
  Lane* find_live(uint8_t number, const Position& position) const;
  /// Returns null, and logs why, if the lane's log cannot be opened.
  Lane* for_priority(std::optional<uint8_t> priority) {
    const uint8_t number = priority || by_number_.size() > 1 ? number_for(priority) : 0;
    Lane* lane = find(number);
    return lane ? lane : create(number);
  }
  /// Call this right after a record has been appended to the lane.
  void note_priority(Lane& lane, std::optional<uint8_t> priority) const {
    if (priority > kQuorumPriorityDefault && lane.number == 0) [[unlikely]]
      note_high_priority(lane);
  }
  uint8_t last_number() const;
  /// Opens a log at startup. `in_batch` sees each waiting message that the log only counts.
  Result<std::unique_ptr<MessageLog>> recover_log(uint8_t number, SeeParked in_batch,
                                                  SeeDying see_dying);
  Lane& adopt_recovered(uint8_t number, std::unique_ptr<MessageLog> log);
  /// Gives up all lanes. Their logs no longer call this queue.
  List release();
  bool idle() const;
  /// Requires idle(). The log goes on publishing its sizes.
  SleepingLanes fall_asleep(std::function<void()> ask_for_turn);
  void wake(SleepingLanes lanes);

  // -- Sizes

  uint64_t ready() const { return sum<&Lane::ready>(); }
  uint64_t ready_bytes() const { return sum<&Lane::ready_bytes>(); }
  uint64_t unpaced() const { return sum<&Lane::unpaced>(); }
  uint64_t unpaced_bytes() const { return sum<&Lane::unpaced_bytes>(); }
  uint64_t new_count() const { return sum<&Lane::new_count>(); }
  /// Counts the due retries that need the shard's budget.
  size_t unpacked_returns() const;
  /// Updates the figures for disk and memory use. This visits every segment.
  void publish_sizes();

  Lane* highest_ready() const {
    if (existing_.size() > 1) [[unlikely]] {
      if (Lane* lane = overtaking_lane()) return lane;
    }
    for (size_t i = existing_.size(); i-- > 0;) {
      Lane* lane = existing_[i];
      if (lane->has_deliverable()) return lane;
    }
    return nullptr;
  }

  // -- What the queue has held since it was last empty

  void note_appended(bool persistent) {
    ++(persistent ? persistent_seen_ : transient_seen_);
    ++queue_.balance.stored;
  }
  void note_all_persistent() { persistent_seen_ += std::exchange(transient_seen_, 0); }
  void note_letter() { queue_.figures().may_hold_letters.store(true, std::memory_order_relaxed); }
  bool may_hold_persistent() const { return persistent_seen_ > 0; }
  bool may_hold_transient() const { return transient_seen_ > 0; }
  /// Estimates how many of `count` messages are persistent.
  uint64_t persistent_share(uint64_t count) const;
  /// Call this when no message is left anywhere in the queue.
  void note_empty();

  // -- Messages that other queues have moved here

  /// Returns true if one of the logs already has the message of this move.
  bool holds_move(const Origin& origin) const;
  void note_arrival(Lane& lane, const Position& position, const Origin& origin) const;
  /// Returns the ticket that must pass before these messages may move on, or 0.
  Ticket arrival_ticket(Lane& lane, const Run& run) const;
  void close_move(const Origin& origin);
  bool has_open_moves() const;

  // -- The disk

  /// Returns the file and the cause if one of the logs cannot be read, and "" otherwise.
  std::string_view read_failure() const;
  /// Returns the error for a request that cannot proceed, if the disk explains why.
  std::optional<PeerError> disk_error() const;

 private:
  template <uint64_t (Lane::*kSize)() const>
  uint64_t sum() const {
    uint64_t total = 0;
    for (const Lane* lane : existing_) total += (lane->*kSize)();
    return total;
  }
  uint8_t number_for(std::optional<uint8_t> priority) const;
  Lane* overtaking_lane() const;
  Lane* create(uint8_t number);
  Lane& adopt(uint8_t number, std::unique_ptr<MessageLog> log);
  void note_high_priority(Lane& lane) const;

  QueueContext& queue_;
  List by_number_;  // null where a lane does not exist
  std::vector<Lane*> existing_;
  uint64_t transient_seen_ = 0, persistent_seen_ = 0;
  uint64_t last_open_error_ms_ = 0;
};

}  // namespace tarry
