#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/queue/failures.h"

// How an operator erases the messages of a queue (retry-spec 49 and 59). These are values, because
// they cross threads.
namespace tarry {

/// The error texts of erased messages. It keeps a bounded number of them.
struct ErasedErrors {
  std::set<std::string> cause_ids, lines;
  std::vector<std::string> parts;  // Every text with one of these counts as erased.
  bool has_more_causes = false;

  void add(std::string_view error);
  void add(const ErasedErrors& more);
  bool has_cause(const std::string& id) const { return has_more_causes || cause_ids.contains(id); }
  bool has_part_of(std::string_view text) const;
};

struct EraseOrder {
  std::optional<MessageFilter> filter{};
  /// A `drop` leaves what consumers hold and the faults that it does not name, and its filter must
  /// allow no waiting or planned message. An `erase` takes them all, and collects their errors.
  WaitingAct act = WaitingAct::drop;
  /// The queue first removes these from the examples of its causes, and from its breaker.
  std::shared_ptr<const ErasedErrors> forget{};
  uint64_t limit = UINT64_MAX;  // It erases no more messages than this.
};

/// The answer comes when the erasure is durable.
struct EraseOutcome {
  MatchCounts erased{};
  uint64_t unacked = 0, moving = 0;  // These matches are left.
  uint64_t large_bodies = 0;         // as in Spared
  RedriveTargets origins{};          // of the erased dead letters
  ErasedErrors errors{};
  std::optional<PeerError> error{};
};

}  // namespace tarry
