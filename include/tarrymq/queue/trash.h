#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/queue/death_reason.h"
#include "tarrymq/storage/trash_id.h"

// A queue's trash keeps the messages that have ended without being done, and that no queue has
// taken (retry-spec 50). For each TrashKind it is a queue of its own, with the name of its owner,
// which no list shows. Messages enter it as dead letters and leave it by a redrive.
namespace tarry {

struct QueueIdentity;

/// The bounds of all trashes together. With 0 bytes, nothing is kept.
struct TrashBounds {
  uint64_t bytes = uint64_t{1} << 30;
  uint64_t age_ms = uint64_t{7} * 24 * 3'600'000;
  bool keeps_discarded = true;
};

struct TrashReport {
  uint64_t messages = 0, bytes = 0;
  uint64_t oldest_ms = 0;                // broker time; 0 if unknown
  uint64_t too_old = 0, pushed_out = 0;  // messages that were removed since the last report
  uint64_t discarded = 0;  // The owner is told of both kinds, and `messages` are the dropped ones.
  friend bool operator==(const TrashReport&, const TrashReport&) = default;
};

/// Port: shares the bounds among the trashes. The broker implements it, and any shard may call it.
class TrashKeeper {
 public:
  virtual ~TrashKeeper() = default;
  /// Says why no trash takes such a message at present, in a literal, or returns null.
  virtual const char* why_closed(TrashKind kind) = 0;
  /// Returns false while a cluster's format is too old for a trash without its queue.
  virtual bool outlives_queues() = 0;
  /// Returns how many bytes of new messages the trash of this queue could keep.
  virtual uint64_t room_for(const QueueIdentity& queue, TrashKind kind) = 0;
  /// Returns what this trash may keep at present.
  virtual TrashBounds bounds_of(QueueId trash) = 0;
  virtual void report(QueueId trash, const TrashReport& report) = 0;
};

/// Returns the command that brings back what a queue has dropped.
std::string trash_remedy(std::string_view vhost, std::string_view queue);
/// Returns the command that brings back what was discarded for this reason, or only what the purge
/// or deletion at one instant of broker time has discarded.
std::string undo_command(std::string_view vhost, std::string_view queue, DeathReason reason,
                         std::optional<uint64_t> removed_ms = {});
/// Returns the command that moves dropped or discarded messages to another queue, for which it has
/// a placeholder.
std::string trash_move_remedy(std::string_view vhost, std::string_view queue,
                              TrashKind kind = TrashKind::dropped);
/// Returns the command that sends the dead letters in a queue back to where they have failed.
std::string dead_letter_remedy(std::string_view vhost, std::string_view queue);

}  // namespace tarry
