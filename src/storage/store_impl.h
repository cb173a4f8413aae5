#pragma once

#include <atomic>
#include <mutex>
#include <optional>
#include <vector>

#include "storage/bodies/body_store.h"
#include "storage/commit/barrier.h"
#include "storage/files/directory_remover.h"
#include "storage/files/inventory.h"
#include "storage/files/read_alarm.h"
#include "storage/files/repairs.h"
#include "storage/rocksdb/rocks_stores.h"
#include "tarrymq/runtime/worker_thread.h"
#include "tarrymq/storage/definition_store.h"
#include "tarrymq/storage/due_index.h"
#include "tarrymq/storage/file_system.h"
#include "tarrymq/storage/store.h"

namespace tarry {

class ChangeLog;

inline constexpr uint32_t kSegmentBytesMax = 16u << 20;
inline constexpr const char* kSpareDirectory = "/spare";

struct Store::Impl {
  Impl(StoreOptions o, FileSystem& f, bool manual);
  ~Impl();
  /// Tests, before a log is opened.
  void segment_bytes(uint32_t min, uint32_t max) {
    segment_bytes_min = min;
    segment_bytes_max = max;
    pool->segment_bytes(max);
  }
  /// Makes the repairs, or keeps them for begin_writing(). Any thread.
  void repair(Repairs wanted);
  void on_removal_thread(Task task) {
    (manual ? store_thread : removal_thread).run(std::move(task));
  }

  StoreOptions options;
  FileSystem& files;
  const bool manual;
  std::unique_ptr<FileLock> lock;
  ReadAlarm read_alarm;
  WorkerThread store_thread;
  /// Writes body files, so that their syncs hold up neither reads nor confirms. A manual store uses
  /// store_thread instead.
  WorkerThread body_thread;
  /// Unlinks files, removes directories and rewrites ack logs. That can take seconds, and no client
  /// waits for it. A manual store uses store_thread instead.
  WorkerThread removal_thread;
  std::shared_ptr<BodyStore> bodies;
  DirectoryRemover remover;
  /// The first segments of a log, and the largest, whose files are written over when they are
  /// empty.
  uint32_t segment_bytes_min = 64u << 10, segment_bytes_max = kSegmentBytesMax;
  /// A busy ack log is compacted when it exceeds twice its needed size by this much.
  uint64_t ack_slack_bytes = 256u << 10;
  std::shared_ptr<SegmentPool> pool;
  std::unique_ptr<Barrier> barrier;
  std::unique_ptr<ChangeLog> changes;  // only on a leader
  std::unique_ptr<DefinitionStore> definitions;
  std::unique_ptr<DueStore> due;
  std::function<std::string()> fingerprint;  // of the definitions; null: none are open
  std::function<std::string(const std::string&)> checkpoint;  // RocksStores::checkpoint
  DefinitionSnapshot snapshot_definitions;
  std::function<void(uint64_t)> skip_queue_ids;  // as in RocksStores
  uint64_t found_definitions_sequence = 0;
  /// While a backup's names exist no bytes of a file are given back (log_compact.cc). Set and
  /// cleared by backup.cc.
  std::atomic<bool> backup_running{false};
  /// Bytes in tail chunks of all shards.
  std::atomic<uint64_t> tail_bytes{0};
  /// Of them, records that the barrier has and that are not durable yet.
  std::atomic<uint64_t> unsynced_bytes{0};
  /// The shards that have more logs to spill than they may hand over.
  std::atomic<uint32_t> shards_behind_with_spills{0};
  /// Above every segment number of a log that was destroyed: its names may still be on the way out.
  std::atomic<uint32_t> segment_floor{0};
  /// Above every segment number that an open move named at the start. Its source may be gone.
  std::atomic<uint32_t> origin_floor{0};
  uint64_t journal_damage = 0;  // the number of findings at the start
  Inventory inventory;  // of the last clean stop; not changed while shards run
  /// The queues that had a directory at the start, in ascending order. It counts until `writing`.
  std::optional<std::vector<uint64_t>> found_directories;
  std::function<std::string()> open_databases;  // RocksStores::begin_writing
  std::atomic<bool> writing{false};             // begin_writing() has succeeded
  std::mutex start_mutex;                       // guards the next two
  std::string unopened_log;
  Repairs repairs;
};

/// Folder of the data directory in which a backup that is being made keeps its names; removed at
/// open.
inline constexpr const char* kBackupLinksName = "backup-links";

/// Creates and locks a data directory, and makes durable what a crashed process left in the kernel.
/// `why` is as for Store::open().
Result<std::unique_ptr<FileLock>> take_data_directory(const std::string& data_dir,
                                                      FileSystem& files, std::string* why);
/// Removes the directories in which nothing outlives a process.
void remove_leftovers(FileSystem& files, const std::string& data_dir);

/// For tests: a store without threads of its own and without RocksDB (definitions() and due() must
/// not be asked for). The test runs the barrier's rounds (impl().barrier->run_round) and
/// store_thread.run_queued().
Result<std::unique_ptr<Store>> open_manual_store(StoreOptions options, FileSystem& files);

}  // namespace tarry
