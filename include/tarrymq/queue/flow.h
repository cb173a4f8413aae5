#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/runtime/rate.h"

// The settings that decide when a queue delivers which message, and what an operator sees of their
// effect (docs/internals/flow-specification.md). Instants are broker time in ms.
namespace tarry {

inline constexpr size_t kGroupKeyBytesMax = 255, kGroupExceptionsMax = 10'000;
inline constexpr size_t kGroupsListedMax = 1000;

/// Says where in a message a value is.
struct KeySource {
  enum class Kind : uint8_t {
    header,
    json,
    type,
    routing_key,
    correlation_id,
    user_id,
    queue,
    message_id
  };
  Kind kind = Kind::queue;
  std::string header{};             // The name, if the source is a header.
  std::vector<std::string> path{};  // The names and indexes that lead to a field of a JSON body.
  friend bool operator==(const KeySource&, const KeySource&) = default;
};
/// The sources whose values make up the key of a message. There is at least one.
using GroupBy = std::vector<KeySource>;

enum class GroupOrder : uint8_t { none, keep, strict };
/// Which of two messages with one id stays.
enum class JobKeep : uint8_t { last, first };

/// What an operator has set for one key. An unset value is that of the queue's other groups.
struct GroupException {
  std::optional<uint64_t> limit{};
  std::optional<Rate> rate{};
  bool paused = false;
  friend bool operator==(const GroupException&, const GroupException&) = default;
};
using GroupExceptions = std::map<std::string, GroupException, std::less<>>;

/// The settings that are in effect. The broker leaves out those whose prerequisites are missing.
struct FlowSettings {
  std::optional<GroupBy> group_by{};
  /// The kind of a job. The broker copies it to a missing `group_by`, and a queue ignores it.
  std::optional<GroupBy> breaker_by{};
  /// Without turns, the groups are *kinds*: they have breakers, and change no order.
  bool takes_turns = true;
  GroupOrder group_order = GroupOrder::none;
  std::optional<uint64_t> group_limit{};
  std::optional<Rate> group_rate{}, rate{};
  uint32_t breaker_failures = 0;  // 0 means that there is no breaker.
  uint64_t breaker_probe_max_ms = 10'000, breaker_hold_max_ms = 86'400'000;
  bool isolate_suspects = false;
  uint64_t paused_until_ms = 0;  // 0 if there is no pause, and UINT64_MAX if it has no end.
  std::shared_ptr<const GroupExceptions> exceptions{};  // It may be null.
  // These need no Flow, so a queue finds them in QueueSettings::jobs.
  std::optional<KeySource> job_due_by{};  // It is a header.
  uint32_t job_deadline_ms = 0;           // 0 means that there is no deadline.
  bool retry_rejected = false;
  std::optional<KeySource> job_id_by{};  // It is a header, the message id or the correlation id.
  JobKeep job_keep = JobKeep::last;
  uint32_t job_window_ms = 0;  // 0 means that there is no window.
  friend bool operator==(const FlowSettings&, const FlowSettings&) = default;
};

struct BreakerLook {
  bool open = false;
  // The remaining fields are set only while the breaker is open.
  uint64_t opened_ms = 0, next_probe_ms = 0;
  bool spares = false;       // Returns are still free, because breaker_hold_max has not passed.
  std::string last_error{};  // The latest text that a consumer gave in this streak, or "".
};

/// The part of a QueueLook that tells why a queue holds messages back. The counts are figures.
struct FlowLook {
  bool rate_reached = false;  // Ready messages wait for the queue's rate.
  BreakerLook breaker{};
  std::string failing_workers{};  // the first few, as in "'NAME' on HOST, 'NAME' on HOST"
  uint64_t without_key = 0;  // Messages of a queue with groups. Many suggest a wrong `group_by`.
};

/// A group has the first of these states that applies.
enum class GroupState : uint8_t {
  paused,
  halted,
  breaker,
  retrying,
  planned,
  busy,
  rate,
  ready,
  idle
};

struct GroupLook {
  std::string key;
  uint64_t ready = 0, unacked = 0, delayed = 0;
  GroupState state = GroupState::idle;
  std::optional<GroupException> exception{};
};

/// Asks for the group with `key`, or else for the `count` groups that have the most messages.
struct GroupQuery {
  std::optional<std::string> key{};
  size_t count = 100;                 // At most kGroupsListedMax.
  std::optional<GroupState> state{};  // Lists only the groups in this state.
};

/// Answers a query or a purge. The error is 406 for a queue without groups.
struct GroupAnswer {
  std::vector<GroupLook> groups{};
  uint64_t purged = 0;
  std::optional<PeerError> error{};
  uint64_t kept = 0, removed_ms = 0;  // as in WaitingOutcome
};

}  // namespace tarry
