#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "queue/core/queue_context.h"
#include "queue/failures/frameworks.h"
#include "queue/ready/lane.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/queue/failures.h"

namespace tarry {

/// Returns false for a queue that passes its messages on after a TTL. Those are not dead, whatever
/// their headers say.
bool keeps_dead_letters(const QueueContext& queue);
/// Returns the state that letters have in this queue.
inline MessageState letter_state(const QueueContext& queue) {
  if (!queue.is_trash()) return MessageState::dead;
  return trash_kind(queue.id) == TrashKind::dropped ? MessageState::dropped
                                                    : MessageState::discarded;
}
/// Most duplicates must not run, so a retry or a redrive leaves those that it does not name.
inline bool leaves_duplicates(const QueueContext& queue, uint8_t lane,
                              const MessageFilter& filter) {
  return queue.is_trash() && lane == kDuplicatesLane && filter.ids.empty() && !filter.reason;
}

/// What the newest entry of x-death says. Without one, the names are "".
struct LastDeath {
  std::string_view queue, reason, exchange, routing_key;
  std::optional<int64_t> delivery_count;
};
/// Returns the elements of x-death in a checked header table.
ByteSpan deaths_in(ByteSpan headers);
/// `route` stands in for one that the entry lacks.
LastDeath newest_death(ByteSpan deaths, RouteParts route);
bool names_queue(ByteSpan deaths, std::string_view queue);
inline LastDeath last_death(ByteSpan headers, RouteParts route) {
  return newest_death(deaths_in(headers), route);
}
inline bool has_died_in(ByteSpan headers, std::string_view queue) {
  return names_queue(deaths_in(headers), queue);
}

/// Says what filters, counts and lists need to know about one stored message. A job loads one
/// message after the other into the same object. The views are valid as long as a Fetched is.
class MessageFacts {
 public:
  explicit MessageFacts(const QueueContext& home) : home_(home) {}

  /// Reads the error text and, `with_record`, everything else. `position` may lack its offset.
  Fetch load(Lane& lane, const SegmentView& segment, Position position, bool with_record);
  /// Does the same for a ready message that the caller has read.
  void describe_ready(Lane& lane, const Fetched& read, bool with_fault);
  /// Does the same for a message of a stream.
  void describe_stored(const Fetched& read) {
    fetched = read;
    describe(Standing::ready, false);
  }

  /// Says which message it is, if its record has been read.
  MessageId id_in(QueueId holder) const {
    return {holder.value, lane_, fetched.position.segment, fetched.position.ordinal};
  }
  uint64_t message() const { return message_id(lane_, fetched.position); }
  bool has_died() const { return state == letter_state(home_); }
  bool is_snoozed() const;
  /// Returns "" for a message that is not known to have failed. For a waiting one without an error
  /// text, the caller has to read `attempts` first.
  const std::string& cause() { return name_cause().cause; }
  const std::string& cause_id() { return name_cause().id; }
  const std::string& error_line() { return name_cause().line; }
  /// Returns the number of failed attempts of a message that does not wait.
  uint64_t failed_attempts() const;
  /// Returns the broker time of its death or its latest failure, or 0 if that is unknown.
  uint64_t failed_ms() const;
  /// Returns how many bytes were read, for the budget.
  uint64_t bytes() const;
  /// Returns true, and counts it, if an action must leave this message because it is a fault.
  bool stays(bool is_named, bool goes_to_origin, FaultsLeft& left) const;

  MessageState state = MessageState::ready;
  std::string_view queue, reason;  // of its death if it is dead; else the queue's name and ""
  std::string_view error;
  Fetched fetched;
  PropertiesView properties;
  std::string attempts;  // encoded
  LastDeath death;       // Its route is the record's unless the headers have one that is credible.
  /// It is false if the headers name an origin that their publisher could not use (retry-spec 52).
  bool is_credible = true;
  std::optional<Fault> fault;  // If it is set, `death` comes from it.

 private:
  struct Naming {
    std::string error, line, cause, id;
    std::string_view without_text;
  };
  void describe(Standing standing, bool with_fault = true);
  void describe_fault();
  std::string_view cause_without_text() const;
  const Naming& name_cause();

  const QueueContext& home_;
  mutable std::optional<TimeOfDay> day_;
  std::string stored_error_;
  Naming naming_;     // of the previous error, which is often the next one too
  Position next_{};   // the record after the one that was read last
  uint8_t lane_ = 0;  // of that record
};

}  // namespace tarry
