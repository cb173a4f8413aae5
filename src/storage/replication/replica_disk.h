#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "storage/commit/barrier.h"
#include "storage/files/directory_remover.h"
#include "tarrymq/runtime/worker_thread.h"

namespace tarry {

/// A follower's barrier. It has no thread, because the thread that receives the changes writes and
/// syncs them too, so that an acknowledgement costs no switch between threads.
class ReplicaDisk {
 public:
  /// `on_durable` runs when is_durable() has become true for more batches. With `manual`, nothing
  /// runs on another thread.
  ReplicaDisk(const StoreOptions& options, FileSystem& files, bool manual,
              std::function<void()> on_durable);
  ~ReplicaDisk() = default;
  ReplicaDisk(const ReplicaDisk&) = delete;
  ReplicaDisk& operator=(const ReplicaDisk&) = delete;

  FileSystem& files() { return files_; }
  const StoreOptions& options() const { return options_; }
  Barrier& barrier() { return barrier_; }
  const std::shared_ptr<SegmentPool>& pool() { return pool_; }
  DirectoryRemover& remover() { return remover_; }
  WorkerThread& removal_thread() { return removal_thread_; }

  /// Queues a call for the next round, and returns the number of its batch.
  uint64_t add(BarrierCall call);
  /// Returns the number of a batch that covers everything so far.
  uint64_t mark();
  /// Says that the caller has appended records to the journal, which the marks have to cover.
  void journal_changed() { journal_changed_ = true; }
  bool is_durable(uint64_t batch) const { return batch <= durable_batch_; }
  bool has_unsynced() const { return batch_is_open_ || durable_batch_ + 1 < next_batch_; }
  uint64_t unsynced_bytes() const { return unsynced_bytes_; }

  /// Writes what was queued. Returns true if the journal wants another round soon.
  bool round(bool sync);
  /// Makes everything durable and readable, footers and removals included. Returns "" or the
  /// reason why it could not.
  std::string flush();
  /// Commits the journal's records without running a round. It returns the same as flush().
  std::string commit_journal();
  void each_second();
  /// Ends all work. Call it once, last. Returns true if everything was written.
  bool finish();

 private:
  void take_back(const std::vector<std::unique_ptr<Submission>>& done);
  bool run_round(bool sync, bool lazily_too);

  const StoreOptions options_;
  FileSystem& files_;
  const bool manual_;
  const std::function<void()> on_durable_;
  WorkerThread removal_thread_;
  DirectoryRemover remover_;
  const std::shared_ptr<SegmentPool> pool_;
  Barrier barrier_;
  BarrierLink link_;

  std::vector<BarrierCall> calls_;
  uint64_t next_batch_ = 1, durable_batch_ = 0, unsynced_bytes_ = 0;
  bool batch_is_open_ = false, journal_changed_ = false, second_has_passed_ = false;
  std::string journal_failure_;
};

}  // namespace tarry
