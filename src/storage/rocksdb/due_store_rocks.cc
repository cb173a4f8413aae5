#include <rocksdb/convenience.h>
#include <rocksdb/write_batch.h>

#include <array>
#include <atomic>
#include <condition_variable>

#include "storage/due/due_store.h"
#include "storage/files/file_calls.h"
#include "storage/files/read_alarm.h"
#include "storage/rocksdb/rocks_stores_db.h"
#include "tarrymq/runtime/bytes.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

// Layout: FORMAT_ROCKSDB.md "Due index".
constexpr size_t kKeyBytes = 24;
constexpr size_t kValueBytes = 34;
// So many range deletions since the last flush slow reads down.
constexpr uint32_t kRangeDeletesPerFlush = 1000;
constexpr uint64_t kFullMemtablesMax = 3;  // writes wait while so many are not flushed
using Key = std::array<std::byte, kKeyBytes>;
using Value = std::array<std::byte, kValueBytes>;

template <class Bytes>
rocksdb::Slice slice(const Bytes& bytes) {
  return {reinterpret_cast<const char*>(bytes.data()), bytes.size()};
}

Key make_key(uint64_t generation, DueKey key) {
  Key bytes;
  store_be(bytes.data(), generation);
  store_be(bytes.data() + 8, key.due_ms);
  store_be(bytes.data() + 16, key.sequence);
  return bytes;
}

Value make_value(const DueItem& item) {
  Value bytes;
  std::byte* at = bytes.data();
  for (uint32_t v :
       {item.segment, item.ordinal, item.offset, item.counter, item.delay_ms, item.body_bytes}) {
    store_be(at, v);
    at += 4;
  }
  at[0] = std::byte{item.lane};
  at[1] = std::byte{item.bits};
  store_be(at + 2, item.retry_due_ms);
  return bytes;
}

DueItem parse(const std::byte* key, const std::byte* value) {
  return {.due_ms = load_be<uint64_t>(key + 8),
          .retry_due_ms = load_be<uint64_t>(value + 26),
          .sequence = load_be<uint64_t>(key + 16),
          .segment = load_be<uint32_t>(value),
          .ordinal = load_be<uint32_t>(value + 4),
          .offset = load_be<uint32_t>(value + 8),
          .counter = load_be<uint32_t>(value + 12),
          .delay_ms = load_be<uint32_t>(value + 16),
          .body_bytes = load_be<uint32_t>(value + 20),
          .lane = static_cast<uint8_t>(value[24]),
          .bits = static_cast<uint8_t>(value[25])};
}

rocksdb::Status begin_due_flush(rocksdb::DB& db) {
  rocksdb::FlushOptions flush;
  flush.wait = false;
  flush.allow_write_stall = true;
  return db.Flush(flush);
}

/// Stops the table's writes after a failure, and allows them again once the database has written
/// what it holds. RocksDB repeats a failed compaction by itself, but not a failed flush.
class DueDbResumer : public std::enable_shared_from_this<DueDbResumer> {
 public:
  DueDbResumer(std::shared_ptr<RocksDb> db, const RocksOptions& options)
      : db_(std::move(db)), run_after_(options.run_after) {}
  ~DueDbResumer() {
    std::lock_guard lock(db_->on_failure_mutex);
    db_->on_failure = nullptr;
  }
  void watch() {
    std::lock_guard lock(db_->on_failure_mutex);
    db_->on_failure = [this](const rocksdb::Status& status) { write_failed(status); };
  }

  /// Gives the background threads a moment. Returns false if they have failed.
  bool wait_briefly() {
    std::unique_lock lock(mutex_);
    return !failed_.wait_for(lock, std::chrono::milliseconds(2), [this] { return stopped(); });
  }

  bool stopped() const { return stopped_; }

  /// Any thread may call it.
  void write_failed(const rocksdb::Status& status) {
    if (stopped_.exchange(true)) return;
    failed_.notify_all();
    log_for("storage")->error(
        "cannot write the due index in {}: {}; its entries stay in memory and the broker will try "
        "again",
        db_->db->GetName(), status.ToString());
    resume_later(1);
  }

 private:
  void resume_later(uint32_t failures) {
    run_after_(std::chrono::milliseconds(retry_pause_ms(failures)),
               [weak = weak_from_this(), failures] {
                 const auto self = weak.lock();
                 if (self && !self->resume()) self->resume_later(failures + 1);
               });
  }

  bool resume() {
    using Properties = rocksdb::DB::Properties;
    rocksdb::DB& db = *db_->db;
#if ROCKSDB_MAJOR < 9
    // A failed write of the manifest turns deletions off to protect a reopening, which never comes.
    (void)db.EnableFileDeletions(true);
#endif
    (void)begin_due_flush(db);  // a failure leaves a memtable behind
    for (const auto* work :
         {&Properties::kNumImmutableMemTable, &Properties::kNumRunningCompactions}) {
      if (uint64_t count = 0; !db.GetIntProperty(*work, &count) || count > 0) return false;
    }
    log_for("storage")->warn("the due index can be written again");
    stopped_ = false;
    return true;
  }

  const std::shared_ptr<RocksDb> db_;
  const std::function<void(std::chrono::milliseconds, Task)> run_after_;
  std::atomic<bool> stopped_{false};
  std::mutex mutex_;
  std::condition_variable failed_;
};

class RocksDueTableImpl final : public RocksDueTable {
 public:
  explicit RocksDueTableImpl(RocksOptions options) : options_(std::move(options)) {
    write_options_.disableWAL = true;
    write_options_.no_slowdown = true;
  }

  ~RocksDueTableImpl() override {
    std::lock_guard lock(lifetime_->mutex);
    lifetime_->ended = true;
  }

  std::string open() override {
    std::string failure = try_open();
    if (!means_out_of_room(failure)) return failure;
    log_for("storage")->warn("{}; the due index stays in memory until there is enough disk space",
                             failure);
    open_later(1);
    return {};
  }

  void attach(std::shared_ptr<RocksDb> db) override {
    db_ = std::move(db);
    resumer_ = std::make_shared<DueDbResumer>(db_, options_);
    resumer_->watch();
    attached_ = true;
  }

  bool put(uint64_t generation, std::span<const DueItem> items, bool may_wait) override {
    if (!attached_ || resumer_->stopped()) return false;
    rocksdb::WriteBatch batch(items.size() * (kKeyBytes + kValueBytes + 8));
    for (const auto& item : items) {
      (void)batch.Put(db_->family(), slice(make_key(generation, item.key())),
                      slice(make_value(item)));  // memory only
    }
    return write(batch, may_wait);
  }

  bool read(uint64_t generation, DueKey from, uint64_t until_due_ms, size_t count_max,
            DuePage& page) override {
    if (!attached_) return true;
    const Key first = make_key(generation, from);
    const Key end = make_key(generation + 1, {});
    const auto upper = slice(end);
    rocksdb::ReadOptions options;
    options.iterate_upper_bound = &upper;
    options.fill_cache = false;
    options.total_order_seek = true;
    std::unique_ptr<rocksdb::Iterator> it(db_->db->NewIterator(options, db_->family()));
    for (it->Seek(slice(first)); it->Valid(); it->Next()) {
      if (it->key().size() != kKeyBytes || it->value().size() != kValueBytes)
        return read_failed(rocksdb::Status::Corruption("an entry has the wrong length"), page);
      const auto item = parse(reinterpret_cast<const std::byte*>(it->key().data()),
                              reinterpret_cast<const std::byte*>(it->value().data()));
      if (page.items.size() == count_max || item.due_ms > until_due_ms) {
        page.next_due_ms = item.due_ms;
        break;
      }
      page.items.push_back(item);
    }
    return it->status().ok() || read_failed(it->status(), page);
  }

  bool erase(uint64_t generation, DueKey before) override {
    if (!attached_) return true;
    if (resumer_->stopped()) return false;
    const Key first = make_key(generation, {});
    const bool whole = before == kDueKeyMax;
    const Key end = whole ? make_key(generation + 1, {}) : make_key(generation, before);
    const auto from = slice(first), to = slice(end);
    if (whole &&
        !good(rocksdb::DeleteFilesInRange(db_->db.get(), db_->family(), &from, &to, false))) {
      return false;
    }
    rocksdb::WriteBatch batch;
    (void)batch.DeleteRange(db_->family(), from, to);  // memory only
    if (!write(batch, true)) return false;
    if (++range_deletes_ >= kRangeDeletesPerFlush) {
      range_deletes_ = 0;
      (void)begin_due_flush(*db_->db);  // the next thousand tries again
    }
    return true;
  }

  bool erase_keys(uint64_t generation, std::span<const DueKey> keys) override {
    if (!attached_) return true;
    if (resumer_->stopped()) return false;
    rocksdb::WriteBatch batch(keys.size() * (kKeyBytes + 8));
    for (const DueKey& key : keys)
      (void)batch.Delete(db_->family(), slice(make_key(generation, key)));  // memory only
    return write(batch, true);
  }

 private:
  struct Lifetime {
    std::mutex mutex;
    bool ended = false;
  };

  std::string try_open() {
    auto opened = open_due_db(options_);
    if (!opened) return opened.error().text;
    attach(std::move(*opened));
    return {};
  }

  void open_later(uint32_t failures) {
    options_.run_after(std::chrono::milliseconds(retry_pause_ms(failures)),
                       [this, lifetime = lifetime_, failures] {
                         std::lock_guard lock(lifetime->mutex);
                         if (lifetime->ended) return;
                         if (!try_open().empty()) return open_later(failures + 1);
                         log_for("storage")->warn("the due index can be written again");
                       });
  }

  /// The waiting is done here because RocksDB would go on waiting after a flush has failed.
  bool write(rocksdb::WriteBatch& batch, bool may_wait) {
    for (;;) {
      uint64_t full = 0;
      db_->db->GetIntProperty(rocksdb::DB::Properties::kNumImmutableMemTable, &full);
      const auto status = full < kFullMemtablesMax ? db_->db->Write(write_options_, &batch)
                                                   : rocksdb::Status::Incomplete();
      if (!status.IsIncomplete() || !may_wait || !resumer_->wait_briefly()) return good(status);
    }
  }

  /// `Incomplete` is what no_slowdown says when background work lags behind: no error, only not
  /// now.
  bool good(const rocksdb::Status& status) {
    if (!status.ok() && !status.IsIncomplete()) resumer_->write_failed(status);
    return status.ok();
  }

  bool read_failed(const rocksdb::Status& status, DuePage& page) const {
    page.failure = "cannot read the due index in " + db_->db->GetName() + ": " + status.ToString();
    if (status.IsCorruption()) page.failure += " (a restart rebuilds the index)";
    return false;
  }

  const RocksOptions options_;
  const std::shared_ptr<Lifetime> lifetime_ = std::make_shared<Lifetime>();
  std::atomic<bool> attached_{false};  // the next two are set and no longer change
  std::shared_ptr<RocksDb> db_;
  std::shared_ptr<DueDbResumer> resumer_;
  rocksdb::WriteOptions write_options_;
  uint32_t range_deletes_ = 0;  // store thread only
};

}  // namespace

std::unique_ptr<RocksDueTable> make_rocks_due_table(const RocksOptions& options) {
  return std::make_unique<RocksDueTableImpl>(options);
}

}  // namespace tarry
