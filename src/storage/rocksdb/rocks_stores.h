#pragma once

#include <chrono>
#include <functional>
#include <memory>
#include <string>
#include <utility>
#include <vector>

#include "storage/files/file_calls.h"
#include "tarrymq/runtime/result.h"
#include "tarrymq/runtime/task.h"
#include "tarrymq/storage/definition_store.h"
#include "tarrymq/storage/due_index.h"
#include "tarrymq/storage/store.h"

namespace tarry {

class ReadAlarm;

/// The name of the folder below the data directory.
inline constexpr const char* kRocksDirectoryName = "definitions-and-index";

struct RocksOptions {
  std::string directory;
  Durability durability = Durability::fsync;
  /// The number of descriptors that both instances may have open together.
  size_t files_max = StoreOptions().database_files_max;
  /// The fingerprint that the definitions must have, or "" if none is known.
  std::string fingerprint = {};
  /// Runs a task on the store thread, in the order of the calls. Any thread may call it.
  std::function<void(Task)> run = {};
  /// Does the same after a pause, during which the store thread runs other tasks.
  std::function<void(std::chrono::milliseconds, Task)> run_after = {};
  ReadAlarm* read_alarm = nullptr;
  /// Is told why a write of definitions failed, and "" when one succeeds again.
  std::function<void(const std::string&)> on_write_failure = [](const std::string&) {};
  /// Is called once the stored format version is the current one, which allows a journal.
  std::function<void()> on_current_format = [] {};
  /// Gets each group of changes as RocksDB encodes it, after it was written and before any of its
  /// waiters run. The number is the database's last sequence number.
  std::function<void(const std::string&, uint64_t)> on_written = [](auto&, uint64_t) {};
  /// Gets a task that runs the waiters of a group. A leader runs it on the store thread once the
  /// groups so far have passed.
  std::function<void(Task)> when_passed = [](Task waiters) { waiters(); };
};

using DefinitionList = std::vector<std::pair<std::string, std::string>>;
/// Returns the keys that all nodes share, as the database has them at one instant, or an error
/// line. That instant follows the calls of on_written() for all that it includes. Any thread may
/// call it.
using DefinitionSnapshot = std::function<Result<DefinitionList, std::string>()>;

/// What the process keeps in RocksDB: the definitions in `directory`, the due index in `due` below
/// it (FORMAT_ROCKSDB.md). Two instances, since a write-ahead log that failed can only be left by
/// opening anew.
struct RocksStores {
  std::shared_ptr<DefinitionStore> definitions;  // Dropping it closes the database.
  std::shared_ptr<DueStore> due;
  /// Opens both databases for writing and returns "" or an error line. The main thread calls it
  /// once. Until then, changes of definitions wait and due indexes keep their entries in memory.
  std::function<std::string()> begin_writing;
  /// Returns a short summary of the definitions written so far, which the next start compares. It
  /// returns "" if they could not be written or read. It still works when the stores are gone.
  std::function<std::string()> fingerprint;
  /// Makes the definitions as written until now a database in a directory that must not exist yet;
  /// with hard links where the file system has them. On the store thread, or while it waits. "", or
  /// what went wrong.
  std::function<std::string(const std::string& directory)> checkpoint;
  /// Calls compact_definitions(), on any thread.
  std::function<std::string()> compact;
  DefinitionSnapshot snapshot;
  /// Gives no queue id below this one. Call it before begin_writing().
  std::function<void(uint64_t)> skip_queue_ids;
  uint64_t found_sequence = 0;  // the database's last sequence number at the start
};

/// Reads and checks all definitions without changing a file. The due index starts empty.
///
/// Destroy the stores after the shards have stopped. If begin_writing() has succeeded, the
/// destructor writes the definitions that still wait. Tasks that run later, or never, do no harm.
Result<RocksStores, StoreFailure> open_rocks_stores(const RocksOptions& options);

const RocksStores& databases_of(Store& store);

/// Reads as many definitions as it can, for a tool. The database is not changed and may be open
/// elsewhere. `error` is set if they cannot be read in full.
DefinitionList inspect_definitions(const std::string& data_dir, std::string& error);

}  // namespace tarry
