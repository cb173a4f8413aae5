#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>

#include "queue/core/fifo.h"
#include "queue/dead_letters/letter_set.h"
#include "queue/ready/lanes.h"
#include "tarrymq/storage/last_parks.h"

namespace tarry {

/// Counts the messages that are on their way to a queue's trash, and tells those who wait for
/// them. It also holds the *backlog* of a purge or a deletion, whose messages the log has as dying
/// and which the stage sends as it finds room.
class TrashWay {
 public:
  TrashWay(QueueContext& queue, Lanes& lanes) : queue_(queue), lanes_(lanes) {}

  /// Includes the backlog.
  uint64_t count() const { return count_; }
  uint64_t backlog() const { return backlog_ ? backlog_->count() : 0; }
  bool idle() const { return waiters_.empty(); }

  void enter(uint64_t count) { count_ += count; }
  /// One message has arrived, or is lost.
  void leave();

  /// Purges the lanes, and adds as many of their messages to the backlog as fit into `room_bytes`.
  /// Returns that number. A deletion also takes the messages that are out.
  uint64_t purge_lanes(DeathReason reason, uint64_t room_bytes);
  void add_to_backlog(const LoggedLetter& letter, uint32_t count = 1);
  /// These two leave the message in count(). The first requires backlog() > 0.
  LoggedLetter take_first();
  std::optional<LoggedLetter> take(uint8_t lane, const Position& position);
  void forget_backlog();
  /// The backlog of a deletion may leave only when the broker has stored a note of that. This asks
  /// for the note if need be, and a turn follows when it is durable.
  bool may_leave();

  /// Returns true once parks() knows what a purged or deleted message was waiting for. Otherwise a
  /// turn follows.
  bool read_park(Lane& lane, const Position& position);
  const LastParks& parks() const { return parks_; }

  /// See QueueHandle::await_trash().
  void await(std::function<void(bool)> done);
  void end_turn() {
    if (!waiters_.empty()) tell_waiters();
  }
  void close();

 private:
  struct Waiter {
    uint64_t until;  // a value of left_
    std::function<void(bool)> done;
  };
  void tell_waiters();

  QueueContext& queue_;
  Lanes& lanes_;
  std::unique_ptr<LetterSet> backlog_;
  LastParks parks_;
  std::optional<uint64_t> parks_ticket_;  // covers the events that read_park() needs
  uint64_t count_ = 0, left_ = 0;
  BegunDeletion deletion_;  // The broker has not been told of these messages in the backlog.
  bool stores_deletion_ = false;
  uint64_t progress_ms_ = 0;  // when a message last left, or the first waiter came
  Fifo<Waiter> waiters_;
};

}  // namespace tarry
