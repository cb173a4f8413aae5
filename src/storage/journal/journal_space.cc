// Gives the space of journal files back, and keeps some for a full disk.
#include <algorithm>
#include <utility>

#include "storage/journal/journal.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr size_t kSpareJournalFilesMax = 2;

}  // namespace

FileError Journal::retire_oldest_file(bool may_reuse) {
  // This also makes the last retirement durable. A file that outlived a later one would bring back
  // what that one removed.
  if (FileError error = pending_.empty() ? sync() : sync_names()) return error;
  const JournalFile& file = *index_.files().front();
  if (keeps_manifest_ && manifest_.needs(file.name().sequence)) {
    const bool is_last = index_.end().file == file.name().sequence;
    const JournalPosition next{file.name().sequence + 1, 0};
    if (FileError error = replace_manifest(is_last ? next : index_.end())) return error;
  }
  if (FileError error = replace_inventory(1)) return error;
  const std::string spare_path = file.path() + ".spare";
  const bool reuse = may_reuse && !file.damaged && spare_paths_.size() < kSpareJournalFilesMax &&
                     file.size_bytes >= sizes_.file_bytes / 2 &&
                     file.size_bytes <= uint64_t{sizes_.file_bytes} * 2;
  const std::string kept_path = reuse ? spare_path : file.path() + ".damaged";
  const FileError error =
      reuse || file.damaged ? files_.rename(file.path(), kept_path) : files_.unlink(file.path());
  if (error && !is_absent(error)) return failed("remove", file.path(), error);
  index_.drop_oldest_file();
  names_unsynced_ = true;
  if (!reuse || error) return {};
  // The file may be overwritten only when no start can find it under its old name.
  if (FileError unsynced = sync_names()) {
    (void)files_.unlink(spare_path);
    return unsynced;
  }
  spare_paths_.push_back(spare_path);
  return {};
}

void Journal::drop_spares() {
  for (const std::string& path : std::exchange(spare_paths_, {})) {
    if (FileError error = files_.unlink(path))
      log_for("storage")->warn("could not unlink {}: {}", path, error.message());
  }
}

bool Journal::drop_dead_files() {
  for (size_t at = 0; at < pending_.size();) {
    const JournalRecord record = decode_journal_head(pending_.data() + at);
    if (record.kind == JournalKind::remove_segment || record.kind == JournalKind::remove_queue)
      index_.apply(record, {});
    at += record.bytes();
  }
  const size_t files_before = index_.files().size();
  while (!index_.files().empty() && !index_.oldest_file_is_read() &&
         index_.segments_in_oldest_file().empty()) {
    if (writes_oldest_file()) {
      if (index_.files().back()->end == 0) break;  // it holds only what still has to be written
      active_.reset();
      written_bytes_ = 0;
      bytes_unsynced_ = false;
    }
    if (retire_oldest_file(false)) break;  // the next attempt to write comes here again
  }
  return index_.files().size() < files_before;
}

void Journal::make_room() {
  const bool had_spares = !spare_paths_.empty();
  drop_spares();
  if (drop_dead_files() || had_spares || !has_reserve_) return;
  // At durability `os` this syncs confirmed records. The pending ones go to the reserve as well.
  written_bytes_ = 0;
  if (active_ && index_.files().back()->end > synced_end_ && sync()) return;
  if (active_) abandon_file();
  spare_paths_.push_back(reserve_path());
  has_reserve_ = false;
}

bool Journal::take_reserve_for_copies(uint64_t bytes) {
  // The other half is left for acknowledgements.
  if (!has_reserve_ || !pending_.empty() || bytes > reserve_bytes() / 2 ||
      index_.files().front()->size_bytes < 2 * reserve_bytes())
    return false;
  if (active_ && end_file()) return false;
  spare_paths_.push_back(reserve_path());
  has_reserve_ = false;
  return !begin_file() && room_bytes() >= bytes;
}

bool Journal::keep_reserve() {
  if (has_reserve_ || !enabled_) return false;
  uint64_t total = 0;
  for (const auto& file : index_.files()) total += file->size_bytes;
  if (total < sizes_.file_bytes / 2) return false;
  const auto file = files_.open(reserve_path(), FileSystem::Open::create);
  has_reserve_ = file && !write_zeros(**file, 0, reserve_bytes());
  if (file && !has_reserve_) (void)files_.unlink(reserve_path());  // the next call tries again
  return has_reserve_;
}

uint64_t Journal::room_bytes() const {
  if (!active_) return 0;
  const JournalFile& file = *index_.files().back();
  return file.size_bytes - std::min(file.size_bytes, file.end + pending_.size() + marks_.size());
}

}  // namespace tarry
