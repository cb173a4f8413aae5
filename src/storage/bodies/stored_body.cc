#include "storage/bodies/stored_body.h"

#include "storage/bodies/body_store.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/runtime/shard.h"

namespace tarry {

/// The state of a file between its first and its last write.
class StoredBody::Writing {
 public:
  Writing(BodyStore& store, BodyReference body, uint64_t free_bytes_min)
      : store_(store),
        options_(store.options()),
        body_(body),
        free_bytes_min_(free_bytes_min),
        syncs_(body.persistent() && options_.syncs),
        encoder_(body) {}
  ~Writing() {
    if (keeps_open_) store_.give_descriptor_back();
  }
  Writing(const Writing&) = delete;
  Writing& operator=(const Writing&) = delete;

  uint32_t written() const { return static_cast<uint32_t>(encoder_.written()); }
  size_t left() const { return body_.size - encoder_.written(); }

  const std::string& append(ByteSpan bytes) {
    if (failure_.empty()) failure_ = check_room();
    if (!failure_.empty()) return failure_;
    if (const FileError error = write_and_sync(bytes))
      failure_ = "cannot write " + options_.data_dir + body_.name() + ": " + error.message();
    if (!keeps_open_) file_.reset();
    // The kernel may forget the write errors of a closed file, but only together with its cached
    // pages. Reading it back therefore finds what the sync did not report.
    if (failure_.empty() && left() == 0 && syncs_ && !keeps_open_)
      failure_ = verify_body(store_.files(), options_.data_dir, body_, 0, body_.size).failure;
    if (!failure_.empty() || left() == 0) store_.note_outcome(failure_);
    return failure_;
  }

 private:
  /// One long sync at the end would hold up the syncs of the queues.
  static constexpr size_t kUnsyncedBytesMax = 8u << 20;

  std::string check_room() const {
    const auto free = store_.files().free_bytes(options_.data_dir);
    if (!free) return {};  // the write will tell
    if (*free < options_.disk_free_min_bytes + left()) options_.on_space_changed();
    if (*free >= free_bytes_min_ + left()) return {};
    return "the disk has no room for " + std::to_string(body_.size) +
           " bytes: " + std::to_string(*free + written()) +
           " are free, and disk_free_min_bytes reserves " + std::to_string(free_bytes_min_);
  }

  /// A file that need not be durable is still synced as it grows in a small container, because its
  /// dirty pages would fill the container and make the kernel pause the writes of the queues.
  bool sync_is_due() const {
    const size_t unsynced = encoder_.written() - synced_;
    if (syncs_) return left() == 0 || unsynced >= kUnsyncedBytesMax;
    return options_.syncs && !process_memory.sizes.keeps_synced_pages &&
           unsynced >= (left() == 0 ? kUnsyncedBytesMax / 2 : kUnsyncedBytesMax);
  }

  FileError write_and_sync(ByteSpan bytes) {
    const bool first = encoder_.written() == 0;
    if (first) {
      if (FileError error = store_.make_directory()) return error;
      keeps_open_ = store_.take_descriptor();
    }
    if (!file_) {
      auto opened = store_.files().open(options_.data_dir + body_.name(),
                                        first ? FileSystem::Open::create : FileSystem::Open::write);
      if (!opened) return opened.error();
      file_ = std::move(*opened);
    }
    if (FileError error = encoder_.append(*file_, bytes)) return error;
    if (!sync_is_due()) return {};
    if (FileError error = file_->sync_data()) return error;
    synced_ = encoder_.written();
    if (left() > 0 || !syncs_) return {};
    return store_.files().sync_directory(options_.data_dir + kBodiesDirectory);
  }

  BodyStore& store_;
  const BodyStore::Options& options_;
  const BodyReference body_;
  const uint64_t free_bytes_min_;
  const bool syncs_;
  bool keeps_open_ = false;
  BodyEncoder encoder_;
  std::unique_ptr<File> file_;
  size_t synced_ = 0;
  std::string failure_;
};

StoredBody::StoredBody(std::shared_ptr<BodyStore> store, BodyReference reference)
    : ReferencedBody(reference), recovered_(true), store_(std::move(store)) {}

StoredBody::StoredBody(std::shared_ptr<BodyStore> store, BodyReference reference,
                       uint64_t free_bytes_min)
    : ReferencedBody(reference),
      recovered_(false),
      store_(std::move(store)),
      writing_(std::make_unique<Writing>(*store_, reference, free_bytes_min)) {}

StoredBody::~StoredBody() {
  writing_.reset();  // an open file would keep its space
  store_->forget(*this);
}

std::string StoredBody::write_now(ByteSpan bytes) {
  TARRY_INVARIANT(writing_ && !bytes.empty() && bytes.size() <= writing_->left());
  const uint32_t offset = writing_->written();
  std::string failure = writing_->append(bytes);
  if (failure.empty() && store_->replicator != nullptr && reference().persistent())
    store_->replicator->body_written(reference(), offset, bytes);
  if (failure.empty() && writing_->left() == 0) {
    writing_.reset();
    health = Health::sound;
  }
  return failure;
}

void StoredBody::write(Shard& shard, std::string bytes,
                       std::function<void(const std::string&)> done) {
  store_->queued_bytes += bytes.size();
  store_->options().on_writer(
      [self = shared(), &shard, bytes = std::move(bytes), done = std::move(done)]() mutable {
        std::string failure = self->write_now(as_bytes(bytes));
        self->store_->queued_bytes -= bytes.size();
        std::string().swap(bytes);  // the thread destroys its tasks only after a whole batch
        shard.post([failure = std::move(failure), done = std::move(done)] { done(failure); });
      });
}

void StoredBody::copy_to_persistent(Shard& shard, std::function<void(const Copied&)> done) {
  store_->options().on_writer([self = shared(), &shard, done = std::move(done)]() mutable {
    shard.post([copied = self->copy_now(), done = std::move(done)] { done(copied); });
  });
}

StoredBody::Copied StoredBody::copy_now() {
  constexpr size_t kPieceBytes = 256 << 10;
  if (!persistent_copy_) persistent_copy_ = store_->create_as(reference().persistent_copy());
  StoredBody& copy = *persistent_copy_;
  for (size_t at = 0; copy.writing_; at += kPieceBytes) {
    const Read got =
        read_body(store_->files(), store_->options().data_dir, reference(), at, kPieceBytes);
    std::string failure = got.failure.empty() ? copy.write_now(as_bytes(got.bytes)) : got.failure;
    if (failure.empty()) continue;
    copy.begin_again();
    return got.damaged ? Copied{} : Copied{.failure = std::move(failure)};
  }
  return {.copy = persistent_copy_};
}

/// Nothing is known about a file after a failed write, so the next attempt gets a new one.
void StoredBody::begin_again() {
  if (store_->replicator != nullptr && writing_->written() > 0)
    store_->replicator->body_removed(reference());
  writing_ = std::make_unique<Writing>(*store_, reference(), store_->free_bytes_min({}));
  (void)store_->files().unlink(store_->options().data_dir +
                               reference().name());  // It may be absent.
}

void StoredBody::read(Shard& shard, size_t offset, size_t bytes, std::function<void(Read)> done) {
  store_->options().on_reader([self = shared(), &shard, offset, bytes,
                               done = std::move(done)]() mutable {
    BodyStore& store = *self->store_;
    const BodyReference written{self->reference().id,
                                self->writing_ ? self->writing_->written() : self->size()};
    Read got = read_body(store.files(), store.options().data_dir, written, offset, bytes);
    Health sound = Health::sound;
    if (!got.failure.empty()) self->health.compare_exchange_strong(sound, Health::unchecked);
    shard.post([got = std::move(got), done = std::move(done)]() mutable { done(std::move(got)); });
  });
}

BodyFile::Read StoredBody::verify(size_t offset, size_t bytes) const {
  const std::string& data_dir = store_->options().data_dir;
  if (health == Health::missing_at_start)
    return {{}, data_dir + reference().name() + " is missing", true};
  return verify_body(store_->files(), data_dir, reference(), offset, bytes);
}

}  // namespace tarry
