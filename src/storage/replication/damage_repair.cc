// Repairs a leader's damaged files with a follower's copy.
#include <algorithm>
#include <chrono>
#include <utility>

#include "storage/commit/barrier.h"
#include "storage/files/file_calls.h"
#include "storage/replication/change_log.h"
#include "storage/segment/record_scanner.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

/// Asks the followers, one after the other, for the damaged bytes.
class FollowerFetch : public DamageRepair {
 protected:
  enum class Outcome : uint8_t { arrived, waiting, nobody_left };

  explicit FollowerFetch(ChangeLog& log) : store_(log.parts()), log_(log) {}

  /// Appends one to `bytes` bytes to `bytes_`, which the caller has to verify. It blocks briefly.
  /// After `waiting`, call it again with the same arguments.
  Outcome get(const Change& wanted, uint32_t bytes) {
    constexpr int kWaitsMax = 5;  // With the pauses between the calls, that is about two seconds.
    for (;;) {
      if (!asked_.answer.valid() && !ask(wanted, bytes))
        return asked_.may_come ? Outcome::waiting : Outcome::nobody_left;
      if (asked_.answer.wait_for(patience_) != std::future_status::ready) {
        if (++waits_ == kWaitsMax) silent_.insert(std::exchange(asked_, {}).member);
        return Outcome::waiting;
      }
      const FetchedBytes answer = asked_.answer.get();
      if (!answer) continue;  // The connection has ended, which says nothing about that copy.
      if (!answer->empty() && answer->size() <= bytes) {
        bytes_.insert(bytes_.end(), answer->begin(), answer->end());
        return Outcome::arrived;
      }
      reject();
    }
  }

  /// Says that the last bytes were damaged too, so that the next call asks another follower.
  void reject() { useless_.insert(asked_.member); }
  /// Returns the text for the read alarm while get() says `waiting`.
  static std::string waiting_text(const std::string& damage) {
    return damage + ", and no follower has sent its copy yet";
  }

  const ChangeLog::Parts& store_;
  /// Most answers come within this time, and then no alarm is raised.
  const std::chrono::milliseconds patience_{store_.manual ? 0 : 200};
  std::vector<std::byte> bytes_;

 private:
  /// Returns false if no follower could be asked.
  bool ask(const Change& wanted, uint32_t bytes) {
    std::set<std::string> avoided = useless_;
    avoided.insert(silent_.begin(), silent_.end());
    asked_ = log_.fetch(wanted, std::min(bytes, kFetchedBytesMax), avoided);
    waits_ = 0;
    if (asked_.answer.valid()) return true;
    // A silent follower gets another chance as long as it is in sync.
    asked_.may_come |=
        std::erase_if(silent_, [this](const auto& name) { return log_.waits_for(name); }) > 0;
    return false;
  }

  ChangeLog& log_;
  ChangeLog::Fetch asked_;
  int waits_ = 0;  // for the present answer
  std::set<std::string> useless_, silent_;
};

/// Replaces a range of a damaged or missing body file. A follower verifies the blocks of a body as
/// it reads them.
class BodyRepair final : public FollowerFetch {
 public:
  BodyRepair(ChangeLog& log, BodyReference body, uint32_t offset, uint32_t bytes)
      : FollowerFetch(log),
        body_(body),
        offset_(offset),
        size_(std::min(bytes, body.size - offset)) {}

  std::string run(const std::string& damage) override {
    while (bytes_.size() < size_) {
      const auto got = static_cast<uint32_t>(bytes_.size());
      const auto outcome =
          get(Change::about_body(ChangeKind::fetch_body, body_, offset_ + got), size_ - got);
      if (outcome == Outcome::nobody_left) return {};
      if (outcome == Outcome::waiting) return waiting_text(damage);
    }
    const std::string path = store_.data_dir + body_.name();
    const FileError error = write(path);
    // On a full disk, the queue has to go on, because only its consumers can make room.
    if (error)
      return means_out_of_room(error) ? "" : "cannot repair " + path + ": " + error.message();
    is_intact = true;
    log_for("storage")->error("{}, and was repaired with a follower's copy", damage);
    return {};
  }

 private:
  FileError write(const std::string& path) {
    FileSystem& files = store_.files;
    auto file = files.open(path, FileSystem::Open::create);
    if (!file) return file.error();
    if (FileError error = BodyEncoder(body_, offset_).append(**file, bytes_)) return error;
    if (FileError error = (*file)->sync_data()) return error;
    file->reset();
    return files.sync_directory(store_.data_dir + kBodiesDirectory);
  }

  const BodyReference body_;
  const uint32_t offset_, size_;
};

/// Replaces damaged records, from one offset on, with intact ones.
class RecordRepair final : public FollowerFetch {
 public:
  RecordRepair(ChangeLog& log, std::shared_ptr<SegmentFiles> files, uint32_t offset, uint32_t end)
      : FollowerFetch(log), files_(std::move(files)), offset_(offset), end_(end) {}

  std::string run(const std::string& damage) override {
    if (readable_.valid()) return await_write();
    while (intact_bytes() == 0) {
      if (!bytes_.empty() && !lacks_rest_of_first_record()) {
        reject();
        bytes_.clear();
      }
      const auto at = static_cast<uint32_t>(offset_ + bytes_.size());
      const auto outcome = get(change_of(ChangeKind::fetch_records, *files_, at), end_ - at);
      if (outcome == Outcome::nobody_left) return {};
      if (outcome == Outcome::waiting) return waiting_text(damage);
    }
    if (std::string failure = drop_what_is_intact_here(); !failure.empty()) return failure;
    is_intact = bytes_.empty();  // Then only what the log had read was wrong.
    return !is_intact && write() ? await_write() : "";
  }

 private:
  /// Returns how many of the fetched bytes are intact records, which a skip record may end.
  size_t intact_bytes() const {
    size_t bytes = 0;
    while (const auto head = check_record(ByteSpan(bytes_).subspan(bytes), files_->seed())) {
      if (head->kind == RecordKind::footer) break;
      bytes += head->length;
      if (head->kind == RecordKind::skip) break;
    }
    return bytes;
  }

  bool lacks_rest_of_first_record() const {
    if (bytes_.size() < kHeadBytes) return false;
    const RecordHead head = load_head(bytes_.data());
    return head_makes_sense(head) && head.length > bytes_.size() && head.length <= end_ - offset_;
  }

  /// The nodes compact their copies separately, so what is intact here may differ, and has to stay.
  std::string drop_what_is_intact_here() {
    StreamReader reader = files_->records().snapshot();
    RecordScanner scanner(reader, end_, files_->seed());
    size_t bytes = 0;
    for (const size_t intact = intact_bytes();
         bytes < intact && !scanner.whole_record(offset_ + bytes);)
      bytes += load_head(&bytes_[bytes]).length;
    if (!reader.error()) bytes_.resize(bytes);
    return reader.failure();
  }

  /// The journal takes the bytes, because the damaged ones may be in it or in a file. Returns
  /// false if the store is being closed.
  bool write() {
    Barrier& barrier = store_.barrier;
    const bool taken =
        barrier.run([&barrier, files = files_, offset = offset_, bytes = std::move(bytes_)] {
          Journal& journal = barrier.journal();
          if (files->dropped()) return;
          if (!std::exchange(files->journaled, true)) journal.index().adopt(files);
          for (size_t at = 0; at < bytes.size(); at += kFetchedBytesMax) {
            const size_t size = std::min<size_t>(kFetchedBytesMax, bytes.size() - at);
            files->records().overwrite_in(journal, offset + at, ByteSpan(bytes).subspan(at, size));
          }
        });
    const auto readable = std::make_shared<std::promise<void>>();
    readable_ = readable->get_future();
    barrier.when_readable([readable] { readable->set_value(); });
    return taken;
  }

  std::string await_write() {
    const std::string path = files_->records().path(offset_);
    if (readable_.wait_for(patience_) != std::future_status::ready) {
      // On a full disk, the queue has to go on, because only its consumers can make room.
      return store_.barrier.out_of_room() ? ""
                                          : path + " is damaged, and its repair is not written yet";
    }
    is_intact = true;
    store_.barrier.request_write_back(files_->key());
    log_for("storage")->error("{} was damaged at byte {}, and was repaired with a follower's copy",
                              path, offset_);
    return {};
  }

  const std::shared_ptr<SegmentFiles> files_;
  const uint32_t offset_, end_;
  std::future<void> readable_;
};

}  // namespace

std::unique_ptr<DamageRepair> ChangeLog::repair_records(std::shared_ptr<SegmentFiles> files,
                                                        uint32_t offset, uint32_t end) {
  return std::make_unique<RecordRepair>(*this, std::move(files), offset, end);
}

std::unique_ptr<DamageRepair> ChangeLog::repair_body(BodyReference body, uint32_t offset,
                                                     uint32_t bytes) {
  return std::make_unique<BodyRepair>(*this, body, offset, bytes);
}

}  // namespace tarry
