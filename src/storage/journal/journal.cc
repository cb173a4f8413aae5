#include "storage/journal/journal.h"

#include <algorithm>
#include <array>
#include <utility>

#include "storage/files/file_calls.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/random.h"

namespace tarry {
namespace {

constexpr size_t kJournalBatchBytes = size_t{1} << 20;  // a longer batch is committed at once
constexpr uint64_t kExtensionBytesMin = uint64_t{64} << 10, kExtensionBytesMax = uint64_t{1} << 20;

}  // namespace

Journal::Journal(FileSystem& files, std::shared_ptr<OpenFiles> open_files, std::string data_dir,
                 Durability durability, const JournalSizes& sizes)
    : files_(files),
      open_files_(std::move(open_files)),
      data_dir_(std::move(data_dir)),
      directory_(data_dir_ + kJournalDirectory),
      durability_(durability),
      sizes_(sizes),
      index_(sizes.write_bytes / 4 * 3) {
  if (writes_marks()) add_mark({.seals = true});
}

Result<LoadedJournal, StoreFailure> Journal::load(const Inventory& inventory, bool accept_loss) {
  auto loaded =
      load_journal(files_, open_files_, data_dir_, inventory, accept_loss, index_, manifest_);
  if (!loaded) return loaded;
  for (const auto& file : index_.files()) {
    if (!file->torn) continue;
    log_for("storage")->warn("{} ends at byte {} with a write that was interrupted before its sync",
                             file->path(), file->end.load());
  }
  spare_paths_ = loaded->spare_paths;
  has_reserve_ = loaded->has_reserve;
  if (!index_.files().empty()) next_sequence_ = index_.files().back()->name().sequence + 1;
  return loaded;
}

void Journal::append(JournalRecord record, std::span<const ByteSpan> payload) {
  if (pending_.size() >= std::min<size_t>(kJournalBatchBytes, sizes_.file_bytes) && !unreported_)
    unreported_ = commit();
  take_marks();
  has_news_ = true;
  const size_t head_at = pending_.size(), payload_at = head_at + kJournalHeadBytes;
  pending_.resize(payload_at);
  for (const ByteSpan& piece : payload) pending_.insert(pending_.end(), piece.begin(), piece.end());
  record.payload_bytes = static_cast<uint32_t>(pending_.size() - payload_at);
  record.payload_checksum = journal_payload_checksum(ByteSpan(pending_).subspan(payload_at));
  encode_journal_head(pending_.data() + head_at, record);
  if ((record.kind == JournalKind::write && !record.copy) ||
      record.kind == JournalKind::remove_segment) {
    owed_bytes_ = pending_.size();
  }
  needs_sync_ |= record.copy;
  if (!record.copy) appended_bytes_ += record.bytes();
}

void Journal::when_committed(Task task) { when_committed_.push_back(std::move(task)); }

FileError Journal::failed(const char* action, const std::string& path, const FileError& error) {
  failed_action_ = action;
  failed_path_ = path;
  return error;
}

FileError Journal::begin_file() {
  FileError error = files_.make_directory(directory_);
  if (error && error != boost::system::errc::file_exists)
    return failed("create", directory_, error);
  // With the seed 0, zeros would pass for a record.
  const auto odd_seed = static_cast<uint32_t>(random_seed()) | 3;
  const JournalFileName name{next_sequence_, writes_marks() ? odd_seed - 1 : odd_seed};
  auto file = std::make_shared<JournalFile>(files_, open_files_, directory_, name);
  bool reused = false;
  if (!spare_paths_.empty()) {
    reused = !files_.rename(spare_paths_.back(), file->path());
    spare_paths_.pop_back();  // after an error, the next start finds it again
  }
  auto opened = files_.open(file->path(), FileSystem::Open::create);
  if (!opened && !reused) return failed("create", file->path(), opened.error());
  ++next_sequence_;
  names_unsynced_ = true;
  index_.add_file(file);
  if (!opened) return failed("open", file->path(), opened.error());
  active_ = std::move(*opened);
  synced_end_ = 0;
  marks_written_bytes_ = 0;
  if (const auto size = reused ? active_->size() : Result<uint64_t>(uint64_t{0}))
    file->size_bytes = *size;
  file->keep_open(active_);
  return {};
}

/// Writes zeros ahead of the records, because a sync is much cheaper when it changes neither the
/// size nor the blocks of the file.
void Journal::extend_to(uint64_t end) {
  JournalFile& file = *index_.files().back();
  if (end <= file.size_bytes) return;
  const uint64_t step = std::clamp(file.size_bytes, kExtensionBytesMin, kExtensionBytesMax);
  const uint64_t wanted = std::min<uint64_t>((end / step + 1) * step, sizes_.file_bytes);
  file.size_bytes = end;
  if (wanted <= end || durability_ != Durability::fsync) return;
  if (!write_zeros(*active_, end, wanted))
    file.size_bytes = wanted;  // the records do not need them
}

/// Linux caches a file in pieces as large as the writes that made them, and each later write and
/// sync goes through all blocks of its piece. The zeros therefore go out in small writes.
FileError Journal::write_zeros(File& file, uint64_t from, uint64_t to) {
  static const std::array<std::byte, kExtensionBytesMin> kZeros{};
  while (from < to) {
    const size_t bytes = std::min(kZeros.size() - from % kZeros.size(), to - from);
    if (FileError error = write_at(file, ByteSpan(kZeros).first(bytes), from)) return error;
    from += bytes;
  }
  return {};
}

void Journal::seal_heads(std::vector<std::byte>& records, size_t from) const {
  const JournalFile& file = *index_.files().back();
  for (size_t at = from; at < records.size();
       at += decode_journal_head(records.data() + at).bytes())
    seal_journal_head(records.data() + at, file.name().seed, static_cast<uint32_t>(file.end + at));
}

FileError Journal::write_pending() {
  if (unreported_) return std::exchange(unreported_, {});
  write_marks();
  if (written_bytes_ == pending_.size()) return {};
  if (active_ && written_bytes_ == 0 && index_.files().back()->end >= sizes_.file_bytes) {
    if (FileError error = end_file()) return error;
  }
  if (!active_) {
    if (FileError error = begin_file()) return error;
  }
  const JournalFile& file = *index_.files().back();
  seal_heads(pending_, written_bytes_);
  extend_to(file.end + pending_.size());
  const ByteSpan unwritten = ByteSpan(pending_).subspan(written_bytes_);
  bytes_unsynced_ = true;
  if (FileError error = active_->pwritev({&unwritten, 1}, file.end + written_bytes_)) {
    (void)failed("write to", file.path(), error);
    if (!means_out_of_room(error)) abandon_file();
    return error;
  }
  written_bytes_ = pending_.size();
  return {};
}

FileError Journal::write() { return durability_ == Durability::fsync ? write_pending() : commit(); }

FileError Journal::commit() {
  if (FileError error = write_pending()) return error;
  if (!pending_.empty() && (durability_ == Durability::fsync || needs_sync_)) {
    if (FileError error = sync()) return error;
  }
  show_pending();
  return {};
}

void Journal::show_pending() {
  const bool had_records = !pending_.empty();
  if (had_records) {
    const bool begins_file = index_.files().back()->end == 0;
    const JournalFile& file = *index_.files().back();
    for (size_t at = 0; keeps_manifest_ && at < pending_.size();) {
      const JournalRecord record = decode_journal_head(pending_.data() + at);
      manifest_.apply(record,
                      ByteSpan(pending_).subspan(at + kJournalHeadBytes, record.payload_bytes),
                      {file.name().sequence, static_cast<uint32_t>(file.end + at)});
      at += record.bytes();
    }
    index_.commit(pending_);
    inventory_lacks_files_ |= begins_file;
    if (begins_file) update_inventory();  // before anything in the file is confirmed
  }
  pending_.clear();
  if (pending_.capacity() > 2 * kJournalBatchBytes) pending_.shrink_to_fit();
  written_bytes_ = owed_bytes_ = 0;
  needs_sync_ = false;
  if (had_records) mark_commit(std::exchange(has_news_, false));
  for (Task& task : std::exchange(when_committed_, {})) task();
}

FileError Journal::sync() {
  if (!bytes_unsynced_) return sync_names();
  JournalFile& file = *index_.files().back();
  // At durability `os`, records are confirmed before their sync. A sync that fails may drop them
  // from the kernel, so they are written again. In all other cases this range is empty.
  std::vector<std::byte> confirmed(file.end - std::min<uint32_t>(file.end, synced_end_));
  if (FileError error = file.read(confirmed, synced_end_, Blocking::yes))
    return failed("read", file.path(), error);
  if (FileError error = active_->sync_data()) {
    (void)failed("sync", file.path(), error);
    written_bytes_ = 0;
    if (confirmed.empty() || write_at(*active_, confirmed, synced_end_)) abandon_file();
    return error;
  }
  synced_end_ = static_cast<uint32_t>(file.end + written_bytes_);
  bytes_unsynced_ = false;
  return sync_names();
}

FileError Journal::sync_names() {
  if (!names_unsynced_) return {};
  if (FileError error = files_.sync_directory(directory_))
    return failed("sync directory", directory_, error);
  if (FileError error = directory_unsynced_ ? files_.sync_directory(data_dir_) : FileError{})
    return failed("sync directory", data_dir_, error);
  names_unsynced_ = directory_unsynced_ = false;
  return {};
}

/// Nothing is known about the file after its committed records, so the pending ones go to a new
/// file. If they also survive here, a start applies them twice, which does no harm.
void Journal::abandon_file() {
  JournalFile& file = *index_.files().back();
  const std::shared_ptr<File> abandoned = std::exchange(active_, nullptr);
  written_bytes_ = 0;
  bytes_unsynced_ = false;
  if (file.end == 0 && !files_.unlink(file.path())) {
    index_.drop_last_file();
    // A start takes a gap in the numbers for a lost file, and refuses two files with one number.
    if (!files_.sync_directory(directory_)) --next_sequence_;
  } else if (!abandoned->truncate(file.end)) {
    file.size_bytes = file.end;
  }
}

FileError Journal::end_file() {
  if (FileError error = sync()) return error;
  active_.reset();
  return {};
}

Inventory::Sizes Journal::written_ends() const {
  Inventory::Sizes ends;
  for (const auto& file : index_.files()) {
    const bool is_active = active_ && file == index_.files().back();
    ends[file->name().text()] = file->end + (is_active ? written_bytes_ : 0);
  }
  return ends;
}

FileError Journal::write_inventory(size_t skipped) {
  inventory_lacks_files_ = true;
  if (FileError error = sync_names()) return error;
  Inventory::Sizes names;
  for (size_t i = skipped; i < index_.files().size(); ++i) {
    // A file without committed records may still be abandoned and removed.
    const JournalFile& file = *index_.files()[i];
    // Neither the last stamp nor the last mark can show that an earlier file has lost its end.
    const bool has_end = keeps_manifest_ || writes_marks();
    if (file.end > 0) names[file.name().text()] = has_end ? file.end.load() : 0;
  }
  const FileError error = Inventory::write_running(files_, data_dir_, names);
  inventory_lacks_files_ = error.failed();
  return error;
}

void Journal::update_inventory() {
  // No confirm waits for a second attempt. An inventory that lacks a file is merely less strict.
  if (inventory_lacks_files_) (void)write_inventory(0);
  if (keeps_manifest_ && !manifest_.has_file() && !bytes_unsynced_ && !index_.files().empty())
    (void)replace_manifest(index_.end());
}

FileError Journal::begin_inventory() {
  cut_torn_files();
  // The manifest of a node that has left its cluster would soon be out of date.
  if (keeps_manifest_ || manifest_.has_file()) {
    if (FileError error = replace_manifest({next_sequence_, 0})) return error;
  }
  return replace_inventory(0);
}

void Journal::begin_manifest(const Manifest::Progress& progress, Manifest::Ends ends) {
  keeps_manifest_ = sizes_.write_bytes > 0;
  if (keeps_manifest_) manifest_.reset(stamped_ = progress, std::move(ends));
}

/// A node without a manifest has no stamp, and so is never preferred to another.
FileError Journal::replace_manifest(JournalPosition place) {
  if (keeps_manifest_ && !manifest_.write(files_, data_dir_, place)) return {};
  const FileError error = manifest_.remove(files_, data_dir_);
  return error ? failed("remove", data_dir_ + "/" + kManifestName, error) : error;
}

void Journal::note_end(const Manifest::Stream& stream, uint64_t end, bool is_durable) {
  if (!keeps_manifest()) return;
  append({.kind = JournalKind::in_file,
          .segment = stream.segment,
          .offset = static_cast<uint32_t>(std::min<uint64_t>(end, UINT32_MAX)),
          .ack_log = stream.ack_log,
          .has_file = is_durable});
}

bool Journal::forget_files_of(uint64_t queue_id) {
  if (!keeps_manifest()) return false;
  append({.kind = JournalKind::in_file, .segment = {.queue_id = queue_id}, .seals = true});
  return manifest_.has_files_of(queue_id);
}

void Journal::stamp(const Manifest::Progress& progress) {
  if (!keeps_manifest() || std::exchange(stamped_, progress) == progress) return;
  const ByteSpan payload = std::as_bytes(std::span(&progress, 1));
  append({.kind = JournalKind::in_file}, {&payload, 1});
}

FileError Journal::replace_inventory(size_t skipped) {
  if (!write_inventory(skipped)) return {};
  // The old one has to go even on a full disk, where that also makes room for the new one.
  if (FileError error = Inventory::remove(files_, data_dir_))
    return failed("remove", data_dir_ + "/inventory", error);
  (void)write_inventory(skipped);  // update_inventory() tries again
  return {};
}

}  // namespace tarry
