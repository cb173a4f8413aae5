#include "storage/rocksdb/definition_store.h"

#include <rocksdb/write_batch.h>

#include <algorithm>
#include <chrono>
#include <deque>
#include <future>
#include <mutex>
#include <utility>

#include "storage/files/file_calls.h"
#include "storage/rocksdb/definition_reader.h"
#include "storage/rocksdb/rocks_check.h"
#include "storage/rocksdb/rocks_stores_db.h"
#include "tarrymq/runtime/bytes.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {
namespace {

constexpr int kAttemptsAtTheEnd = 3;
// A group takes no further batch above this size, because reads wait for the same thread.
constexpr size_t kGroupBytesMax = size_t{256} << 10;

size_t group_bytes_of(const DefinitionBatch& batch) {
  constexpr size_t kBytesPerBatch = 32;  // stands for the cost of its callback
  size_t bytes = kBytesPerBatch;
  for (const auto& [key, value] : batch.puts) bytes += key.size() + value.size();
  for (const auto& key : batch.erases) bytes += key.size();
  return bytes;
}

std::string stored_key(std::string_view key) {
  std::string result(1, definition_keys::kPrefix);
  result += key;
  return result;
}

std::string id_value(uint64_t id) {
  std::string value(sizeof id, '\0');
  store_be(reinterpret_cast<std::byte*>(value.data()), id);
  return value;
}

struct PendingWrite {
  DefinitionBatch batch;
  Task done;
  Task if_out_of_room = {};
  bool local = false;  // `done` does not wait for followers.
};

/// Its tasks hold it too, because one may run after the owner has closed it.
class RocksDefinitions final : public DefinitionStore,
                               public std::enable_shared_from_this<RocksDefinitions> {
 public:
  RocksDefinitions(RocksOptions options, StoredDefinitions stored)
      : options_(std::move(options)),
        created_(!stored.ever_written),
        has_format_(stored.has_format),
        has_current_format_(stored.has_current_format),
        marked_written_(stored.ever_written),
        next_id_(stored.next_queue_id),
        ids_until_(stored.next_queue_id),
        at_start_(std::move(stored.all)) {}

  void write(DefinitionBatch batch, Task done) override {
    enqueue({std::move(batch), std::move(done)});
  }
  void write_and_wait(DefinitionBatch batch) override;
  void if_out_of_room(Task then) override { enqueue({{}, {}, std::move(then)}); }
  DefinitionList read_all() override;
  std::optional<QueueId> next_queue_id() override;
  void when_queue_id(Task then) override;
  bool created() const override { return created_; }

  std::string begin_writing();
  void close();
  std::string fingerprint();
  std::string checkpoint(const std::string& directory);
  std::string compact();
  Result<DefinitionList, std::string> snapshot();
  void skip_queue_ids(uint64_t first);

 private:
  // These need db_mutex_, and return "" or an error line.
  std::string open_if_closed(bool create = false);
  std::string commit(rocksdb::WriteBatch& batch, bool sync);

  void enqueue(PendingWrite pending);
  /// On the store thread: writes the oldest of what is pending as one group.
  void run_group();
  bool write_group();
  void run_waiters(std::deque<PendingWrite>& written, uint64_t ids_until);
  void report_out_of_room();
  void schedule();
  void want_ids();
  void log_outcome(const std::string& failure, bool is_awaited = true);

  const RocksOptions options_;
  const bool created_, has_format_;
  bool has_current_format_;  // guarded by writer_

  std::mutex mutex_;        // guards what follows, but writing_'s use by the one writer
  bool writable_ = false;   // begin_writing() has succeeded
  bool closed_ = false;     // set under writer_ too
  bool scheduled_ = false;  // a run_group task is out or running
  bool marked_written_ = false;
  std::deque<PendingWrite> pending_;
  std::deque<PendingWrite>
      writing_;  // changed under the mutex by the one that writes; kept when a write failed
  uint64_t next_id_ = 1;
  uint64_t ids_until_ = 1;   // first id that is not reserved
  bool ids_wanted_ = false;  // the next group reserves a block
  bool ids_passing_ = false;  // A block is written, but may be used only when it has passed.
  std::vector<Task> id_waiters_;
  std::mutex writer_;       // held while a group is written: the store thread, or close()
  uint32_t failures_ = 0;   // in a row; guarded by writer_
  bool log_synced_ = true;  // the last write was synced; guarded by writer_

  std::mutex db_mutex_;          // guards what follows; it is taken before mutex_
  std::shared_ptr<RocksDb> db_;  // null before begin_writing() and after a failed write
  std::string failure_;          // why the last write failed, or ""
  /// The definitions as the start found them, until it takes them or they are out of date.
  std::optional<DefinitionList> at_start_;
};

std::string RocksDefinitions::begin_writing() {
  std::lock_guard writer(writer_);
  std::lock_guard db_lock(db_mutex_);
  std::string failure = open_if_closed(!has_format_);
  if (failure.empty() && !has_current_format_) {
    rocksdb::WriteBatch batch;
    (void)batch.Put(definition_keys::kFormat, kDefinitionsFormat);  // memory only
    failure = commit(batch, true);
    has_current_format_ = failure.empty();
  }
  if (has_current_format_) options_.on_current_format();
  // A broker that has data starts on a full disk, so that its consumers can make room.
  if (!failure.empty() && (created_ || !has_format_ || !means_out_of_room(failure))) return failure;
  log_outcome(failure);
  std::lock_guard lock(mutex_);
  writable_ = true;
  ids_wanted_ |= !failure.empty();  // this write is repeated until the database opens
  schedule();
  return {};
}

void RocksDefinitions::enqueue(PendingWrite pending) {
  {
    std::lock_guard lock(mutex_);
    pending_.push_back(std::move(pending));
  }
  // A change, its audit entry and the wait for both then share one sync.
  when_shard_rests([self = shared_from_this()] {
    std::lock_guard lock(self->mutex_);
    self->schedule();
  });
}

void RocksDefinitions::write_and_wait(DefinitionBatch batch) {
  const auto done = std::make_shared<std::promise<void>>();
  const std::future<void> written = done->get_future();
  enqueue({.batch = std::move(batch), .done = [done] { done->set_value(); }, .local = true});
  written.wait();
}

/// Under the mutex.
void RocksDefinitions::schedule() {
  if (scheduled_ || closed_ || (pending_.empty() && !ids_wanted_)) return;
  // An empty batch only waits for those before it, so it needs no database.
  if (!writable_ && (pending_.empty() || !pending_.front().batch.empty())) return;
  scheduled_ = true;
  options_.run([self = shared_from_this()] { self->run_group(); });
}

void RocksDefinitions::run_group() {
  const SpareThread sends_the_answers;
  std::lock_guard writer(writer_);
  if (closed_) return;
  if (!write_group()) {
    options_.run_after(definition_retry_pause * (1 << std::min(failures_ - 1, 5u)),
                       [weak = weak_from_this()] {
                         if (const auto self = weak.lock()) self->run_group();
                       });
    return;
  }
  std::lock_guard lock(mutex_);
  scheduled_ = false;
  schedule();
}

/// The caller holds writer_.
bool RocksDefinitions::write_group() {
  rocksdb::WriteBatch batch;
  (void)batch.PutLogData(log_synced_ ? kAfterSyncNote : kAfterNoSyncNote);  // memory only
  bool mark = false;
  uint64_t ids_until = 0;
  {
    std::lock_guard lock(mutex_);
    if (writable_ && ids_wanted_) ids_until = ids_until_ + queue_id_block;
    // After a failure, all must learn of a full disk. At the end, there is no next group.
    const size_t bytes_max = failures_ > 0 || closed_ ? SIZE_MAX : kGroupBytesMax;
    size_t bytes = 0;
    while (!pending_.empty() && bytes < bytes_max &&
           (writable_ || pending_.front().batch.empty())) {
      bytes += group_bytes_of(pending_.front().batch);
      writing_.push_back(std::move(pending_.front()));
      pending_.pop_front();
    }
    for (const auto& one : writing_) mark = mark || !one.batch.empty();
    mark = mark && !marked_written_;
  }
  for (const auto& one : writing_) {
    for (const auto& key : one.batch.erases) (void)batch.Delete(stored_key(key));
    for (const auto& [key, value] : one.batch.puts) {
      (void)batch.Put(stored_key(key), value);  // memory only: cannot fail
    }
  }
  if (mark) (void)batch.Put(definition_keys::kWritten, "");
  bool sync = options_.durability == Durability::fsync;
  if (ids_until > 0) {
    (void)batch.Put(definition_keys::kQueueId, id_value(ids_until));
    // At every durability level: an id given twice after a power cut would mix two queues' files.
    sync = true;
  }
  // A start on a full disk could not raise the version, and asked for ids to get another attempt.
  const bool raises_format = ids_until > 0 && !has_current_format_;
  if (raises_format) (void)batch.Put(definition_keys::kFormat, kDefinitionsFormat);
  if (batch.Count() > 0) {
    std::unique_lock lock(db_mutex_);
    const std::string failure = commit(batch, sync);
    log_outcome(failure, ids_until > 0 || std::ranges::any_of(writing_, [](const auto& one) {
                           return !one.batch.is_expendable;
                         }));
    if (!failure.empty()) {
      lock.unlock();
      if (means_out_of_room(failure)) report_out_of_room();
      return false;
    }
    log_synced_ = sync;
    at_start_.reset();
    if (raises_format) options_.on_current_format();
    has_current_format_ |= raises_format;
    options_.on_written(batch.Data(), db_->db->GetLatestSequenceNumber());
  }
  std::deque<PendingWrite> written;
  {
    std::lock_guard lock(mutex_);
    marked_written_ = marked_written_ || mark;
    written.swap(writing_);
    if (ids_until > 0) {
      ids_wanted_ = false;
      ids_passing_ = true;
    }
  }
  for (auto& one : written) {
    if (one.local) std::exchange(one.done, {})();
  }
  options_.when_passed([self = shared_from_this(), written = std::move(written),
                        ids_until]() mutable { self->run_waiters(written, ids_until); });
  return true;
}

void RocksDefinitions::run_waiters(std::deque<PendingWrite>& written, uint64_t ids_until) {
  std::vector<Task> have_ids;
  if (ids_until > 0) {
    std::lock_guard lock(mutex_);
    ids_until_ = ids_until;
    ids_passing_ = false;
    have_ids.swap(id_waiters_);
  }
  for (auto& one : written) {
    if (one.done) one.done();
  }
  for (auto& then : have_ids) then();
}

/// The caller holds writer_.
void RocksDefinitions::report_out_of_room() {
  if (closed_) return;
  for (PendingWrite& one : writing_) {
    if (Task then = std::exchange(one.if_out_of_room, {})) then();
  }
}

/// After a failed write nothing is known about the log's end, and RocksDB goes on with that file or
/// gives up for good (and aborts the process where it is built with its assertions): it is closed,
/// and opened anew, which begins a new log. What was written before is replayed; the batch that
/// failed may be there too, which does no harm, as it comes again.
std::string RocksDefinitions::commit(rocksdb::WriteBatch& batch, bool sync) {
  if (std::string failure = open_if_closed(); !failure.empty()) return failure;
  rocksdb::WriteOptions options;
  options.sync = sync;
  const auto status = db_->db->Write(options, &batch);
  if (status.ok()) return {};
  db_.reset();
  return "cannot write to " + options_.directory + ": " + status.ToString();
}

std::string RocksDefinitions::open_if_closed(bool create) {
  if (db_) return {};
  auto opened = open_definitions_db(options_, create);
  if (!opened) return opened.error().text;
  db_ = std::move(*opened);
  return {};
}

void RocksDefinitions::log_outcome(const std::string& failure, bool is_awaited) {
  constexpr uint32_t kSayAgain = 20;  // attempts, which take about half a minute
  failure_ = failure;
  // The alarm blocks publishers. A write that nobody waits for justifies that only on a full disk.
  if (failure.empty() ? failures_ > 0 : is_awaited || means_out_of_room(failure))
    options_.on_write_failure(failure);
  if (failure.empty()) {
    if (std::exchange(failures_, 0) > 0)
      log_for("storage")->warn("definitions can be written again");
  } else if (failures_++ % kSayAgain == 0) {
    log_for("storage")->error("could not write definitions: {}; the broker will try again",
                              failure);
  }
}

std::string RocksDefinitions::fingerprint() {
  std::lock_guard lock(db_mutex_);
  if (!db_) return {};
  const auto stored = read_definitions(*db_, false);
  if (stored) return stored->fingerprint;
  log_for("storage")->error("{}", stored.error().text);
  return {};
}

std::string RocksDefinitions::checkpoint(const std::string& directory) {
  std::lock_guard db_lock(db_mutex_);
  if (!failure_.empty()) return "the definitions cannot be written at the moment: " + failure_;
  if (std::lock_guard lock(mutex_); !writable_ || !writing_.empty())
    return "the definitions cannot be written at the moment";
  if (std::string failure = open_if_closed(); !failure.empty()) return failure;
  std::string failure = checkpoint_definitions(*db_, directory);
  if (!failure.empty()) db_.reset();  // the failed call may have been one on the log
  return failure;
}

std::string RocksDefinitions::compact() {
  std::unique_lock db_lock(db_mutex_);
  const std::shared_ptr<RocksDb> db = db_;
  db_lock.unlock();
  std::string failure = compact_definitions(db.get());
  if (failure.empty()) return {};
  // The database has stopped, and the next write opens it again.
  const std::lock_guard lock(mutex_);
  want_ids();
  return failure;
}

Result<DefinitionList, std::string> RocksDefinitions::snapshot() {
  std::unique_lock db_lock(db_mutex_);
  const std::shared_ptr<RocksDb> db = db_;
  if (!db) {
    std::lock_guard lock(mutex_);
    want_ids();  // A follower waits. This write opens the database again, or raises the alarm.
    return std::string("the definitions cannot be read while their writes fail");
  }
  DefinitionList all;
  const auto read = visit_replicated_definitions(
      *db, [&](std::string_view key, std::string_view value) { all.emplace_back(key, value); },
      [&] { db_lock.unlock(); });
  if (!read) return read.error().text;
  return all;
}

void RocksDefinitions::skip_queue_ids(uint64_t first) {
  std::lock_guard lock(mutex_);
  next_id_ = ids_until_ = std::max(next_id_, first);
}

void RocksDefinitions::close() {
  std::lock_guard writer(writer_);
  {
    std::lock_guard lock(mutex_);
    closed_ = true;
    if (!writable_) return;
  }
  // The broker has already waited for the disk as long as a stop may take, so there is no pause.
  for (int attempt = 0; attempt < kAttemptsAtTheEnd; ++attempt) {
    if (!write_group()) continue;
    // The log is emptied because a start could not tell damage at its end from a crash.
    std::lock_guard lock(db_mutex_);
    const auto status = db_ ? db_->db->Flush({}) : rocksdb::Status();
    if (status.ok()) return;
    log_for("storage")->warn("cannot flush {}: {}; its log will be replayed at the next start",
                             options_.directory, status.ToString());
    db_.reset();  // no fingerprint may promise what is perhaps not on the disk
    return;
  }
  const auto lost = std::ranges::count_if(
      writing_, [](auto& one) { return !one.batch.empty() && !one.batch.is_expendable; });
  if (lost == 0) return;
  log_for("storage")->critical("{} changes to definitions could not be written and are lost", lost);
}

DefinitionList RocksDefinitions::read_all() {
  std::lock_guard lock(db_mutex_);
  if (at_start_) return *std::exchange(at_start_, std::nullopt);
  auto stored = db_ ? read_definitions(*db_, true)
                    : read_definitions(RocksOptions{options_.directory, options_.durability});
  TARRY_INVARIANT(stored.has_value());
  return std::move(stored->all);
}

/// Under the mutex.
void RocksDefinitions::want_ids() {
  if (ids_wanted_ || ids_passing_) return;
  ids_wanted_ = true;
  schedule();
}

std::optional<QueueId> RocksDefinitions::next_queue_id() {
  std::lock_guard lock(mutex_);
  if (ids_until_ - next_id_ <= queue_id_block / 2) want_ids();
  if (next_id_ == ids_until_) return std::nullopt;
  return QueueId(next_id_++);
}

void RocksDefinitions::when_queue_id(Task then) {
  std::lock_guard lock(mutex_);
  if (next_id_ < ids_until_) {  // they have come meanwhile
    options_.run(std::move(then));
    return;
  }
  id_waiters_.push_back(std::move(then));
  want_ids();
}

}  // namespace

Result<RocksStores, StoreFailure> open_definition_store(const RocksOptions& options) {
  auto stored = read_definitions(options);
  if (!stored) return stored.error();
  RocksStores stores;
  stores.found_sequence = stored->sequence;
  auto state = std::make_shared<RocksDefinitions>(options, std::move(*stored));
  stores.begin_writing = [state] { return state->begin_writing(); };
  stores.fingerprint = [state] { return state->fingerprint(); };
  stores.checkpoint = [state](const std::string& to) { return state->checkpoint(to); };
  stores.compact = [state] { return state->compact(); };
  stores.snapshot = [state] { return state->snapshot(); };
  stores.skip_queue_ids = [state](uint64_t first) { state->skip_queue_ids(first); };
  stores.definitions = {state.get(), [state](DefinitionStore*) { state->close(); }};
  return stores;
}

}  // namespace tarry
