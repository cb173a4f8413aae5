#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "tarrymq/storage/trash_id.h"

// A queue's trash keeps the messages that the broker has given up on and that no queue has taken
// (retry-spec 50). It is a queue of its own, with the name and the shard of its owner, which no
// list shows. Messages enter it as dead letters and leave it by a redrive.
namespace tarry {

/// The bounds of all trashes together. With 0 bytes, nothing is kept.
struct TrashBounds {
  uint64_t bytes = uint64_t{1} << 30;
  uint64_t age_ms = uint64_t{7} * 24 * 3'600'000;
};

struct TrashReport {
  uint64_t messages = 0, bytes = 0;
  uint64_t oldest_ms = 0;                // broker time; 0 if unknown
  uint64_t too_old = 0, pushed_out = 0;  // messages that were removed since the last report
  friend bool operator==(const TrashReport&, const TrashReport&) = default;
};

/// Port: shares the bounds among the trashes. The broker implements it, and any shard may call it.
class TrashKeeper {
 public:
  virtual ~TrashKeeper() = default;
  /// Says why no trash takes a message at present, in a literal, or returns null.
  virtual const char* why_closed() = 0;
  /// Returns what this trash may keep at present.
  virtual TrashBounds bounds_of(QueueId trash) = 0;
  virtual void report(QueueId trash, const TrashReport& report) = 0;
};

/// Returns the command that brings back what a queue has dropped.
std::string trash_remedy(std::string_view vhost, std::string_view queue);
/// Returns the command that moves those messages to another queue, for which it has a placeholder.
std::string trash_move_remedy(std::string_view vhost, std::string_view queue);
/// Returns the command that sends the dead letters in a queue back to where they have failed.
std::string dead_letter_remedy(std::string_view vhost, std::string_view queue);

}  // namespace tarry
