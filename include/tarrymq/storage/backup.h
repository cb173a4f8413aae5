#pragma once

#include <atomic>
#include <cstdint>
#include <string>

#include "tarrymq/runtime/result.h"

namespace tarry {

class Store;

/// The thread that runs the backup writes these figures, and any thread may read them.
struct BackupProgress {
  std::atomic<uint64_t> files{0}, bytes{0}, bytes_total{0};
};

/// Copies a running store to `directory`, on which a broker can then be started. The copy is what a
/// crash at one instant during the call would have left. It contains everything that was confirmed
/// before the call, and messages that were acknowledged shortly before may be ready again in it.
/// The store pauses only while one hard link per file is made. FORMAT.md "Backup" has the details.
///
/// `directory` is an absolute path that must not exist, in a directory that does. It appears only
/// when the whole backup is durable. A backup that fails, or that is ended by setting `cancel`,
/// removes what it wrote and returns an error line. Only one backup can run at a time.
///
/// The call blocks. It must not be made on a shard or on one of the store's threads.
Result<void, std::string> back_up(Store& store, const std::string& directory,
                                  BackupProgress& progress, const std::atomic<bool>& cancel);

}  // namespace tarry
