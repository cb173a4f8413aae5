#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "tarrymq/queue/trash.h"

namespace tarry {

/// The broker time of the purge or deletion, by which its undo finds the messages.
inline constexpr std::string_view kRemovedAtHeader = "x-tarry-removed-at";

/// Names the messages that one purge or deletion has put into the trash of a queue.
struct Undo {
  std::string vhost, queue;
  DeathReason reason = DeathReason::purged;
  uint64_t removed_ms = 0, count = 0;  // as in undo_command()

  std::string command() const { return undo_command(vhost, queue, reason, removed_ms, count); }
};

}  // namespace tarry
