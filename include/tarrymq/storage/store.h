#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/ids.h"
#include "tarrymq/runtime/result.h"
#include "tarrymq/runtime/task.h"

namespace tarry {

class BodyFiles;
class FileSystem;
class DefinitionStore;
class DueStore;

enum class Durability : uint8_t {
  fsync,  // confirmed = on the disk: survives a power cut
  os,     // confirmed = in the kernel: survives a crash of the process
};

/// The sizes of the journal (storage/JOURNAL.md).
struct JournalSizes {
  /// A stream's write of this size or more goes to its own file. 0 sends every write there.
  uint32_t write_bytes = uint32_t{64} << 10;
  /// The journal begins a new file when the last one has this size.
  uint32_t file_bytes = uint32_t{8} << 20;
  /// Data stays in the journal until about this much has followed it. It is at least three files.
  uint64_t kept_bytes = uint64_t{40} << 20;
};

struct StoreOptions {
  std::string data_dir;
  Durability durability = Durability::fsync;
  uint64_t tail_memory_bytes = 64ull
                               << 20;  // all tail chunks of the process; above it logs write early
  uint64_t disk_free_min_bytes =
      50ull << 20;  // below it the disk alarm is on; below half of it appends are refused
  /// A segment with more parked records than this is only counted at start, and what is in its ack
  /// log is read again when it comes due.
  uint32_t parked_listed_max = 1024;
  /// How many descriptors the message logs keep open at once (at least 16), and how many the two
  /// RocksDB instances do (at least 48).
  size_t segment_files_max = 512, database_files_max = 272;
  /// A longer record is not read into memory. Its body is copied to a body file instead.
  uint64_t record_memory_bytes = UINT64_MAX;
  /// If set, opening the store and its logs changes no file until Store::begin_writing().
  bool defer_writing = false;
  /// If set, a missing journal file counts as damage. Otherwise the store does not open.
  bool accept_journal_loss = false;
  JournalSizes journal = {};
  /// The size of a log's first segments, and that of its largest, whose files are reused.
  uint32_t segment_bytes_min = 64u << 10, segment_bytes_max = 16u << 20;
};

/// The data directory of one process: its lock, the barrier thread (group commit), the store thread
/// (RocksDB, cold reads), the definitions and the due index. One per broker. Thread-safe where it
/// says so. Layout: `<data_dir>/lock`, `definitions/` and so on: storage/FORMAT.md.
class Store {
 public:
  /// Takes the lock. Errors: StoreError::locked (another process has it), or the system's.
  /// `why`: if given, gets a line with the details of an error that has any.
  static Result<std::unique_ptr<Store>> open(StoreOptions options, FileSystem& files,
                                             std::string* why = nullptr);
  ~Store();  // flushes, joins its threads, releases the lock

  /// Accepts the start: removes what the last run left behind, opens the databases for writing and
  /// repairs the logs that were opened. Returns "" or the error line. It blocks, and does nothing
  /// if the store writes already.
  [[nodiscard]] std::string begin_writing();

  const StoreOptions& options() const;
  FileSystem& files();
  DefinitionStore& definitions();
  DueStore& due();
  BodyFiles& bodies();
  /// Removes the body files that no record refers to. Call it once, after the logs of all queues
  /// were opened. If `unknown_queues` is set, some directories were not opened, and the files that
  /// they may need are kept. It blocks.
  void remove_unused_bodies(bool unknown_queues);

  /// The directory of a queue's logs, `queues/<id as 16 hex digits>`; a lane's is below it.
  std::string queue_directory(QueueId id) const;
  /// Returns those of a durable queue's lanes from 1 to `last` that may have a log. It saves a
  /// start from opening them all.
  std::vector<uint8_t> further_lanes(QueueId id, uint8_t last) const;
  /// The directory of a queue that is not durable, `transient/<id>`: what a former run left there
  /// is removed at open.
  std::string transient_directory(QueueId id) const;
  /// The ids that have a directory of the first kind or data in the journal, in ascending order.
  /// Call it at the start, before the shards run.
  Result<std::vector<QueueId>> queue_directories();
  /// Says why the first durable log that failed to open did so; "" if none failed. A start must be
  /// refused then, or the queue would seem empty. Any thread.
  std::string unopened_log();
  /// Removes a queue's directory, of whichever kind. Requires that its logs are closed and that the
  /// removal of its definition is durable or waits for room on a full disk. `removed` runs on the
  /// store thread once the directory is durably gone, and never if the process ends first. Any
  /// thread.
  void remove_queue_directory(QueueId id, Task removed = {});

  /// True while less than disk_free_min_bytes are free or writes fail. Any thread. `listener` is
  /// called on a thread of the store's at each change.
  bool disk_alarm() const;
  std::string disk_alarm_reason() const;  // "" while the alarm is off
  /// True while writes fail or less than half of disk_free_min_bytes is free: durable logs take
  /// nothing more. Any thread.
  bool refuses_appends() const;
  /// Returns the free space at the last check, and asks for another check. Any thread.
  uint64_t poll_free_bytes();
  void on_disk_alarm(std::function<void(bool on, const std::string& why)> listener);
  /// Names the file and the cause while stored data cannot be read, and is "" otherwise. Any
  /// thread.
  std::string read_alarm() const;

  struct Impl;
  Impl& impl() { return *impl_; }  // for the storage module

 private:
  friend Result<std::unique_ptr<Store>> open_manual_store(StoreOptions options, FileSystem& files);
  static Result<std::unique_ptr<Store>> open_parts(StoreOptions options, FileSystem& files,
                                                   bool manual, std::string* why);
  Store();
  std::unique_ptr<Impl> impl_;
};

}  // namespace tarry
