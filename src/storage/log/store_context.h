#pragma once

#include <atomic>
#include <mutex>
#include <optional>
#include <vector>

#include "storage/bodies/body_store.h"
#include "storage/commit/barrier.h"
#include "storage/files/inventory.h"
#include "storage/files/read_alarm.h"
#include "tarrymq/runtime/worker_thread.h"

namespace tarry {

class Wiper;

/// The part of a store that its logs use, on all shards. A backup uses it to hold them still.
struct StoreContext {
  StoreContext(StoreOptions o, FileSystem& f, bool is_manual)
      : options(std::move(o)), files(f), manual(is_manual) {}
  /// Makes the repairs, or keeps them for begin_writing(). Any thread.
  void repair(Repairs wanted);
  void on_removal_thread(Task task) {
    (manual ? store_thread : removal_thread).run(std::move(task));
  }

  const StoreOptions options;
  FileSystem& files;
  const bool manual;
  ReadAlarm read_alarm;
  WorkerThread store_thread{WorkerThread::AtStop::finish, manual ? 0U : 1U};
  /// Writes body files, so that their syncs hold up neither reads nor confirms. A manual store uses
  /// store_thread instead.
  WorkerThread body_thread{WorkerThread::AtStop::finish, manual ? 0U : 1U};
  /// Unlinks files, removes directories, punches holes and rewrites ack logs. That can take
  /// seconds, and no client waits for it. A manual store uses store_thread instead.
  WorkerThread removal_thread{WorkerThread::AtStop::finish, manual ? 0U : 1U};
  std::shared_ptr<BodyStore> bodies;
  /// A busy ack log is compacted when it exceeds twice its needed size by this much.
  uint64_t ack_slack_bytes = 256u << 10;
  std::shared_ptr<SegmentPool> pool;
  std::unique_ptr<Barrier> barrier;
  Replicator* replicator = nullptr;  // only on a leader
  std::shared_ptr<Wiper> wiper;
  /// While a backup's names exist no bytes of a file are given back.
  std::atomic<bool> backup_running{false};
  /// Bytes in tail chunks of all shards.
  std::atomic<uint64_t> tail_bytes{0};
  /// Of them, records that the barrier has and that are not durable yet.
  std::atomic<uint64_t> unsynced_bytes{0};
  /// The shards that have more logs to spill than they may hand over.
  std::atomic<uint32_t> shards_behind_with_spills{0};
  /// Above every segment number of a log that was closed: its names may still be on the way out.
  std::atomic<uint32_t> segment_floor{0};
  /// Above every segment number that an open move named at the start. Its source may be gone.
  std::atomic<uint32_t> origin_floor{0};

  /// The start has found a loss that may concern any log, without a trace in that log.
  bool has_lost_unknown_records = false;
  SyncedEnds synced_ends;  // of the last run; it counts until `writing`
  Inventory inventory;  // of the last clean stop; not changed while shards run
  /// The queues that had a directory at the start, in ascending order. It counts until `writing`.
  std::optional<std::vector<uint64_t>> found_directories;
  std::atomic<bool> writing{false};  // begin_writing() has succeeded
  std::mutex start_mutex;            // guards the next two
  std::string unopened_log;
  Repairs repairs;
};

/// Raises one of the floors above to at least `number`.
inline void raise_floor(std::atomic<uint32_t>& floor, uint32_t number) {
  uint32_t seen = floor.load();
  while (seen < number && !floor.compare_exchange_weak(seen, number)) {
  }
}

StoreContext& context_of(Store& store);

}  // namespace tarry
