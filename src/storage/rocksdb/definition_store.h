#pragma once

#include <chrono>
#include <functional>
#include <memory>

#include "storage/rocksdb/rocks_stores.h"
#include "tarrymq/runtime/result.h"
#include "tarrymq/runtime/task.h"
#include "tarrymq/storage/definition_store.h"
#include "tarrymq/storage/store.h"

namespace tarry {

/// How many queue ids one durable write reserves; the next are reserved when half of them are left,
/// so that on a full disk there are some for queues that need no disk. A restart skips at most this
/// many. Tests shorten it.
inline uint64_t queue_id_block = 10'000;

/// The pause after a failed write. It doubles with each further failure, up to 32 times this value.
/// Tests shorten it while no store is open.
inline std::chrono::milliseconds definition_retry_pause{50};

/// Does what open_rocks_stores() does, but for the definitions alone: `due` stays null.
Result<RocksStores, StoreFailure> open_definition_store(const RocksOptions& options);

}  // namespace tarry
