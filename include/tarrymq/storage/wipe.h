#pragma once

#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

#include "tarrymq/runtime/ids.h"

// Removes the bytes of everything that is gone from all files of a store and of its followers
// (storage/WIPE.md). Any thread may call these functions.

namespace tarry {

class Store;

/// The states of a node, as the HTTP API names them.
inline constexpr std::string_view kWipeDone = "done", kWipePending = "pending",
                                  kWipeWaiting = "waiting", kWipeUnknown = "unknown";

struct WipeStatus {
  std::string_view state = kWipeDone;
  std::string reason;  // what it waits for, or why it fails
};

/// Asks for a wipe. `note` is a new number other than 0. The caller keeps the latest one among the
/// definitions, and each node keeps the one for which it has finished.
void request_wipe(Store& store, uint64_t note);
/// Gives the store the note that a start has found.
void restore_wipe_note(Store& store, uint64_t note);
/// Begins the wipe that an earlier run has left unfinished. Call it once all logs are open. It
/// blocks.
void resume_wipe(Store& store);
/// A wipe that begins while the result exists waits for its end. Whoever is about to remove a queue
/// keeps it until the next step has one of its own.
[[nodiscard]] std::shared_ptr<void> hold_wipe(Store& store, QueueId id);
WipeStatus wipe_status(Store& store);

}  // namespace tarry
