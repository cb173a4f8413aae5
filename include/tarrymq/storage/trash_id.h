#pragma once

#include <cstdint>

#include "tarrymq/runtime/ids.h"

namespace tarry {

/// The trash of a queue has a log for each kind of message.
enum class TrashKind : uint8_t {
  dropped,    ///< Nobody has asked for its end.
  discarded,  ///< A user has asked for it, for example with a purge or a TTL.
  duplicate,  ///< Users see it as discarded, and its log is a second lane of theirs.
};
inline constexpr uint8_t kDuplicatesLane = 1;

/// The id of a trash follows from that of the queue that first used it.
inline constexpr uint64_t kTrashIdBit = uint64_t{1} << 62, kDiscardedIdBit = uint64_t{1} << 61;
constexpr bool is_trash_id(QueueId id) { return (id.value & kTrashIdBit) != 0; }
constexpr QueueId trash_id(QueueId owner, TrashKind kind = TrashKind::dropped) {
  return QueueId{owner.value | kTrashIdBit | (kind == TrashKind::dropped ? 0 : kDiscardedIdBit)};
}
constexpr TrashKind trash_kind(QueueId trash, uint8_t lane = 0) {
  if (lane == kDuplicatesLane) return TrashKind::duplicate;
  return (trash.value & kDiscardedIdBit) != 0 ? TrashKind::discarded : TrashKind::dropped;
}
/// Returns any other id as it is.
constexpr QueueId owner_id(QueueId trash) {
  return is_trash_id(trash) ? QueueId{trash.value & ~(kTrashIdBit | kDiscardedIdBit)} : trash;
}

}  // namespace tarry
