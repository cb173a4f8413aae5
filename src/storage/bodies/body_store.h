#pragma once

#include <atomic>
#include <chrono>
#include <map>
#include <mutex>
#include <set>
#include <unordered_map>
#include <vector>

#include "storage/bodies/stored_body.h"
#include "storage/segment/replicator.h"
#include "tarrymq/runtime/task.h"
#include "tarrymq/storage/record.h"

namespace tarry {

/// The body files of a data directory. Records of any number of queues share one file, so routing,
/// dead-lettering and redriving copy nothing. A file is unlinked when its StoredBody ends. No count
/// is stored: a start finds the references in the segments and removes the other files.
///
/// Any thread may call it. Bodies keep it alive, so it may outlive the Store.
class BodyStore final : public BodyFiles, public std::enable_shared_from_this<BodyStore> {
 public:
  struct Options {
    std::string data_dir;
    bool syncs = true;
    uint64_t disk_free_min_bytes = 0;
    /// Each runs blocking work on another thread, in order.
    std::function<void(Task)> on_writer, on_reader, on_remover;
    std::function<void()> on_space_changed;          // asks for a new look at the free space
    std::function<bool()> disk_alarm;
  };
  BodyStore(FileSystem& files, Options options) : files_(files), options_(std::move(options)) {}

  std::shared_ptr<BodyFile> create(uint32_t size, Purpose purpose) override;
  bool busy() const override { return queued_bytes > kQueuedBytesMax; }
  bool disk_alarm() const override { return options_.disk_alarm(); }

  /// Returns the object for a file that a stored record refers to. It does not touch the disk.
  std::shared_ptr<StoredBody> open(BodyReference reference);

  /// A record that would come back after a crash pins its body, even when its log is closed.
  void pin(const Origin& record, std::shared_ptr<StoredBody> body);
  void unpin(const Origin& record);
  void unpin_queue(QueueId queue);
  /// Lists each pinned body once.
  std::vector<std::shared_ptr<StoredBody>> pinned();

  /// Notes that some records could not be read, so that their bodies may only seem unused.
  void doubt_references() { doubted_ = true; }
  /// Does the same for a log with *.damaged files. A body that one of them shares with another
  /// queue stays when that queue is done with it.
  void note_set_aside(const std::string& log_directory);
  /// See Store::remove_unused_bodies(). No file of an earlier process is unlinked before this.
  void remove_unused();
  /// Returns false if remove_unused() has seen the file, or this process has written it.
  bool may_be_missing(const StoredBody& body) const;
  /// Tries the failed unlinks again. The barrier calls it once a second.
  void retry_unlinks();
  bool has_failed_unlinks();
  /// Says why a write has failed in the last seconds, unless a body was completed since. Nobody
  /// repeats such a write, so an older failure says nothing about the disk.
  std::string recent_failure();
  /// No file is unlinked after this, so the pinned ones stay for the next start.
  void close();

  /// A leader sets it before any body exists. It lives until the threads of the store have ended.
  Replicator* replicator = nullptr;

  // -- For StoredBody

  /// Begins a file whose id follows from another file's.
  std::shared_ptr<StoredBody> create_as(BodyReference reference);
  uint64_t free_bytes_min(Purpose purpose) const;
  FileSystem& files() { return files_; }
  const Options& options() const { return options_; }
  [[nodiscard]] FileError make_directory();
  /// Only a few unfinished files stay open. The others are opened for each write.
  bool take_descriptor();
  void give_descriptor_back() { --descriptors_; }
  void forget(const StoredBody& body);
  /// Takes the failure of a write, or "" for a body that is complete.
  void note_outcome(const std::string& failure);
  std::atomic<uint64_t> queued_bytes = 0;

 private:
  static constexpr uint64_t kQueuedBytesMax = 1u << 20;
  void unlink(uint64_t id, bool first_attempt);
  void keep_named_in(const std::string& log_directory);  // under the mutex

  FileSystem& files_;
  const Options options_;
  std::atomic<bool> doubted_ = false, has_directory_ = false, missing_known_ = false;
  std::atomic<int> descriptors_ = 0;

  std::mutex mutex_;  // guards the rest; no StoredBody may end under it
  std::unordered_map<uint64_t, std::weak_ptr<StoredBody>> by_id_;
  std::set<std::string> logs_with_set_aside_;
  std::set<uint64_t> kept_ids_;
  std::map<Origin, std::shared_ptr<StoredBody>> pins_;
  std::vector<uint64_t> failed_unlinks_;
  bool references_known_ = false, closed_ = false;
  std::string failure_;
  std::chrono::steady_clock::time_point failed_at_;
};

}  // namespace tarry
