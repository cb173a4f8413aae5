#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <string_view>

#include "tarrymq/queue/death_reason.h"
#include "tarrymq/storage/trash_id.h"

// A queue's trash keeps the messages that have ended without being done, and that no queue has
// taken (retry-spec 50). For dropped and for discarded messages it is a queue of its own, with the
// name of its owner, which no list shows. Messages enter it as dead letters and leave it by a
// redrive.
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
  uint64_t removed_out = 0;              // of `pushed_out`, those of a purge or a deletion
  uint64_t discarded = 0;  // The owner is told of all kinds, and `messages` are the dropped ones.
  friend bool operator==(const TrashReport&, const TrashReport&) = default;
};

/// What the messages were that the trash has not kept. Somebody may count on the first two.
enum class TrashLoss : uint8_t {
  dropped,
  removed,    ///< by a purge or a deletion
  discarded,  ///< by a rejection, a TTL or a length limit, or with a temporary queue
  duplicate,
};

inline constexpr char kTrashIsOff[] =
    "the trash is turned off; to keep such messages, give the queue a dead-letter queue";
inline constexpr char kTrashIsFull[] =
    "the trash has no room for them; see trash_max_bytes, trash_max_disk_percent and the free "
    "space of the disk";
inline constexpr char kTooOldForTrash[] = "they were in the trash for longer than trash_max_age_ms";

/// Estimates how many messages fit in this room, if `messages` of them have `body_bytes`.
constexpr uint64_t fitting_in_trash(uint64_t room_bytes, uint64_t messages, uint64_t body_bytes) {
  constexpr uint64_t kUsualHeaderBytes = 256, kSpareFraction = 10;
  const uint64_t bytes_each = (messages == 0 ? 0 : body_bytes / messages) + kUsualHeaderBytes;
  return (room_bytes - room_bytes / kSpareFraction) / bytes_each;
}

/// A deletion that has begun to move the messages of its queue to the trash.
struct BegunDeletion {
  uint64_t removed_ms = 0;  // for undo_command(); 0 if it stands for several
  uint64_t messages = 0;
};

/// What the overview says about a trash. The queue need not exist, and "" stands for several.
struct TrashFinding {
  std::string vhost, queue, text;
  std::optional<TrashLoss> loss;  // Without it, a deletion was interrupted.
  uint64_t messages = 0;
  uint64_t time_ms = 0;  // of the latest loss, in broker time
};

/// Port: shares the bounds among the trashes. The broker implements it, and any shard may call it.
class TrashKeeper {
 public:
  virtual ~TrashKeeper() = default;
  /// Says why no trash takes such a message at present, in a literal, or returns null.
  virtual const char* why_closed(TrashKind kind) = 0;
  /// Returns how many bytes of new messages the trash of this queue could keep.
  virtual uint64_t room_for(const QueueIdentity& queue, TrashKind kind) = 0;
  /// Returns what this lane of a trash may keep at present.
  virtual TrashBounds bounds_of(QueueId trash, uint8_t lane) = 0;
  virtual void report(QueueId trash, uint8_t lane, const TrashReport& report) = 0;
  /// Reports messages that could not enter the trash. `why` must be a literal.
  virtual void note_loss(const QueueIdentity& queue, TrashLoss loss, uint64_t count,
                         const char* why) = 0;
  /// Stores a note that lasts until the queue is gone, so that a start can tell where its messages
  /// are. `then` runs on this shard once it is durable.
  virtual void store_deletion(QueueId id, const QueueIdentity& queue, BegunDeletion deletion,
                              bool was_interrupted, std::function<void()> then) = 0;
};

/// Returns the command that brings back what a queue has dropped.
std::string trash_remedy(std::string_view vhost, std::string_view queue);
/// Returns the command that brings back what was discarded for this reason, or only what the purge
/// or deletion at one instant of broker time has discarded. The command fails if it finds none, or
/// fewer than `count`.
std::string undo_command(std::string_view vhost, std::string_view queue, DeathReason reason,
                         uint64_t removed_ms = 0, uint64_t count = 0);
/// Returns the command that moves dropped or discarded messages to another queue, for which it has
/// a placeholder.
std::string trash_move_remedy(std::string_view vhost, std::string_view queue,
                              TrashKind kind = TrashKind::dropped);
/// Returns the command that sends the dead letters in a queue back to where they have failed.
std::string dead_letter_remedy(std::string_view vhost, std::string_view queue);

}  // namespace tarry
