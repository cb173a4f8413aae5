#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/queue/message_filter.h"
#include "tarrymq/queue/stream.h"
#include "tarrymq/storage/record.h"

namespace tarry {

// Dead letters moved back by their queue (retry-spec 38). The queue finds and moves them; the
// broker keeps the order durably, starts it again after a restart, and shows it.

/// Says how many messages a redrive has found and where they lie. It moves no others, so a restart
/// continues with the same set, the limit holds, and a message that dies again is not moved twice.
struct RedrivePlan {
  struct End {
    uint8_t lane = 0;
    Position last;
    /// These ascending pairs [first, end) enclose the messages that were not ready.
    std::vector<Position> gaps{};
  };
  uint64_t matched = 0;
  std::vector<End> ends;
  bool has_faults = false;  // Some are from a framework. The text then begins with a zero.
  bool covers(uint8_t lane, const Position& position) const;
  /// The text is "matched;" and then "lane-segment-ordinal;" for each position, in hexadecimal. A
  /// lane's first position is `last`. The others are its gaps.
  std::string text() const;
  static std::optional<RedrivePlan> parse(const std::string& text);
};

struct RedriveOrder {
  uint64_t id = 0;
  std::string target{};  // queue; "": the one that each died in last
  std::optional<uint64_t> limit{};
  std::optional<double> rate{};  // messages a second, above 0
  MessageFilter filter{};
  bool reset_budget = true;           // false: the counter of its last delivery goes along
  bool dry_run = false;               // find, and move nothing
  std::optional<RedrivePlan> plan{};  // found before a restart: go on
  ReplayRange replay{};               // of a stream
};

/// Written by the queue's shard, read anywhere.
struct RedriveProgress {
  std::atomic<uint64_t> matched{0}, moved{0}, skipped{0}, failed{0};
};

enum class RedriveEnd : uint8_t {
  completed,
  stopped,  // a target is missing or refuses: the rest is untouched
  cancelled,
};

/// Counts the matches that an action leaves where they are (retry-spec 51 and 52).
struct FaultsLeft {
  uint64_t unnamed = 0, without_origin = 0, doubtful = 0;
  /// Says why they stay and how to take them, in sentences that each follow a space.
  std::string text() const;
};

/// Queues by name, and how many would go there.
using RedriveTargets = std::map<std::string, uint64_t>;
inline constexpr size_t kRedriveTargetsMax = 100;  // further names are left out
inline void count_target(RedriveTargets& targets, const std::string& queue) {
  if (targets.size() < kRedriveTargetsMax || targets.contains(queue)) ++targets[queue];
}

/// Called on the queue's shard.
struct RedriveEvents {
  /// Of a dry run, ahead of its end: where to, a target that was named included. May be empty.
  std::function<void(RedriveTargets)> counted{};
  /// Once, unless there was a plan, or the end comes first. Nothing moves before
  /// QueueHandle::go_redrive(id): the plan is made durable meanwhile.
  std::function<void(RedrivePlan)> planned;
  /// Once; all that was moved has left durably. Not if the broker stops meanwhile.
  std::function<void(RedriveEnd, std::string reason)> ended;
};

}  // namespace tarry
