#pragma once

#include <cstdint>

#include "tarrymq/runtime/ids.h"

namespace tarry {

/// The id of a trash follows from that of its queue, so a trash needs no definition.
inline constexpr uint64_t kTrashIdBit = uint64_t{1} << 62;
constexpr bool is_trash_id(QueueId id) { return (id.value & kTrashIdBit) != 0; }
constexpr QueueId trash_id(QueueId owner) { return QueueId{owner.value | kTrashIdBit}; }
/// Returns any other id as it is.
constexpr QueueId owner_id(QueueId trash) { return QueueId{trash.value & ~kTrashIdBit}; }

}  // namespace tarry
