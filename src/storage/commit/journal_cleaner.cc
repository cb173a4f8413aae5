#include "storage/commit/journal_cleaner.h"

#include <algorithm>
#include <utility>

#include "storage/files/file_calls.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr uint64_t kScarceJournalBytes = uint64_t{2} << 20;
// A journal is quiet if it has taken less than this many bytes in this many seconds.
constexpr uint64_t kQuietJournalBytes = uint64_t{1} << 20, kQuietJournalSeconds = 5;
constexpr uint32_t kCopyRecordBytes = uint32_t{256} << 10;
// A step copies or writes this much. Both limits grow while the journal is far over its size.
constexpr uint64_t kStepCopiedBytes = uint64_t{128} << 10;
constexpr size_t kStepWrittenSegments = 1;
constexpr size_t kStepExaminedSegments = 2048;
constexpr size_t kSegmentsSyncedSinglyMax = 4;
constexpr std::chrono::milliseconds kCleanerPause{100};
constexpr std::chrono::seconds kCleanerWarningPause{10};

}  // namespace

void JournalCleaner::set_space(uint64_t free_bytes, bool scarce) {
  free_bytes_ = free_bytes;
  scarce_ = scarce;
  lacks_room_ = false;
  if (scarce) journal_.drop_spares();
}

void JournalCleaner::each_second() {
  journal_.update_inventory();
  journal_.commit_old_marks();
  ++quiet_seconds_;
  if (journal_.appended_bytes() - appended_before_bytes_ >= kQuietJournalBytes) {
    appended_before_bytes_ = journal_.appended_bytes();
    quiet_seconds_ = 0;
  }
  if (is_quiet()) journal_.drop_spares();
}

bool JournalCleaner::is_quiet() const { return quiet_seconds_ >= kQuietJournalSeconds; }

/// The limit leaves as much room for dead bytes as for the ones that stay. Each new byte therefore
/// causes at most one byte to be copied. A quiet journal can afford four.
uint64_t JournalCleaner::excess_bytes(bool quiet) const {
  const bool tight = scarce_ || quiet;
  const JournalSizes& sizes = journal_.sizes();
  uint64_t total = 0;
  for (const auto& file : journal_.index().files()) {
    // Every run begins a file, and the minimum keeps short runs from piling them up.
    total += tight ? file->size_bytes : std::max<uint64_t>(file->end, sizes.file_bytes / 4);
  }
  const uint64_t base = tight ? std::min(kScarceJournalBytes, sizes.kept_bytes) : sizes.kept_bytes;
  const uint64_t resident = journal_.index().resident_bytes();
  return total - std::min(total, base + resident + (quiet ? resident / 4 : resident));
}

bool JournalCleaner::oldest_file_is_due() const {
  // Every start would report a damaged file again, and it can go only after the older ones.
  return std::ranges::any_of(journal_.index().files(), &JournalFile::damaged) ||
         oldest_file_is_unwanted() || excess_bytes(false) > 0 ||
         (is_quiet() && excess_bytes(true) > 0);
}

bool JournalCleaner::oldest_file_is_unwanted() const {
  const auto& files = journal_.index().files();
  return last_unwanted_ && !files.empty() &&
         !sequence_precedes(*last_unwanted_, files.front()->name().sequence);
}

void JournalCleaner::retire_all(Task done) {
  if (!journal_.enabled() && journal_.index().files().empty()) return done();
  all_retired_ = std::move(done);
  last_unwanted_.reset();
}

void JournalCleaner::begin_or_end_retiring() {
  const bool ends = last_unwanted_ || journal_.index().files().empty();
  if (!last_unwanted_) journal_.drop_spares();
  if (FileError error = ends ? journal_.sync() : journal_.end_file())
    return warn(std::string(journal_.failed_action()) + " " + journal_.failed_path(), error);
  if (ends) {
    last_unwanted_.reset();
    return std::exchange(all_retired_, {})();
  }
  last_unwanted_ = journal_.index().files().back()->name().sequence;
  // This record says nothing. It begins the next file, so that the sequence numbers go on.
  journal_.append({.kind = JournalKind::applied});
}

bool JournalCleaner::has_work() const {
  if (!journal_.enabled() || lacks_room_ ||
      (requested_.empty() && !all_retired_ && !oldest_file_is_due()))
    return false;
  return !options_.pauses || std::chrono::steady_clock::now() >= paused_until_;
}

void JournalCleaner::pause() { paused_until_ = std::chrono::steady_clock::now() + kCleanerPause; }

void JournalCleaner::warn(const std::string& what, const FileError& error) {
  pause();
  const auto now = std::chrono::steady_clock::now();
  if (now < next_warning_) return;
  next_warning_ = now + kCleanerWarningPause;
  log_for("storage")->warn(
      "could not {}: {}; the data stays in the journal and the broker will try again", what,
      error.message());
}

/// Cleaning needs space before it frees any, and must leave some for the acknowledgements. If those
/// fit into the last free blocks, no write fails, so the cleaner has to ask for the reserve itself.
bool JournalCleaner::find_room_for(const std::vector<SegmentKey>& segments) {
  if (!scarce_) return true;
  uint64_t to_copy = 0, to_write = 0;
  for (const SegmentKey& key : segments) {
    if (const auto segment = journal_.index().summary(key))
      (segment->small ? to_copy : to_write) += segment->bytes;
  }
  if (to_write + to_copy - std::min(to_copy, journal_.room_bytes()) <= free_bytes_ / 2) return true;
  return to_write <= free_bytes_ / 2 && journal_.take_reserve_for_copies(to_copy);
}

/// Compaction frees more than a small write takes. It asks again for one that has no room.
void JournalCleaner::write_back_requested(std::set<std::string>& unsynced_directories) {
  constexpr size_t kSegmentsAtOnceMax = 32;
  const size_t count = scarce_ ? 1 : trusts_syncfs_ ? kSegmentsAtOnceMax : kSegmentsSyncedSinglyMax;
  std::vector<std::shared_ptr<SegmentFiles>> segments;
  for (uint64_t bytes = 0;
       !requested_.empty() && segments.size() < count && bytes < kCopyRecordBytes;) {
    const auto segment = journal_.index().summary(requested_.extract(requested_.begin()).value());
    if (!segment || !segment->owner || segment->owner->dropped() ||
        (scarce_ && segment->bytes > std::max<uint64_t>(free_bytes_ / 2, kCopyRecordBytes)))
      continue;
    segments.push_back(segment->owner);
    bytes += segment->bytes;
  }
  if (!segments.empty()) write_back(segments, unsynced_directories);
}

bool JournalCleaner::step(std::set<std::string>& unsynced_directories, bool may_reuse) {
  JournalIndex& index = journal_.index();
  if (!requested_.empty()) {
    write_back_requested(unsynced_directories);
    return true;
  }
  if (all_retired_ && !oldest_file_is_unwanted()) {
    begin_or_end_retiring();
    return true;
  }
  if (!oldest_file_is_due()) return false;
  if (to_move_.empty()) {
    // Whether there is room depends on all of the file's segments.
    const bool all = scarce_ || journal_.writes_oldest_file();
    to_move_ = index.segments_in_oldest_file(all ? SIZE_MAX : kStepExaminedSegments);
    if (to_move_.empty() && !index.oldest_file_is_dead()) return true;
    lacks_room_ = !find_room_for(to_move_) || (journal_.writes_oldest_file() && !to_move_.empty() &&
                                               free_bytes_ < kScarceJournalBytes);
    if (lacks_room_) to_move_.clear();
  }
  if (lacks_room_) return false;
  FileError error = journal_.writes_oldest_file() ? journal_.end_file() : FileError{};
  if (!error && !to_move_.empty()) {
    move_segments(unsynced_directories);
  } else if (!error && index.oldest_file_is_read()) {
    pause();
  } else if (!error) {
    buffer_ = {};
    error = journal_.retire_oldest_file(may_reuse && !scarce_ && !is_quiet() && !all_retired_);
  }
  if (error) warn(std::string(journal_.failed_action()) + " " + journal_.failed_path(), error);
  return true;
}

void JournalCleaner::move_segments(std::set<std::string>& unsynced_directories) {
  constexpr uint64_t kDoublingsMax = 8;
  const uint64_t doublings =
      std::min(excess_bytes(false) * 2 / journal_.sizes().file_bytes, kDoublingsMax);
  const size_t segments_max =
      trusts_syncfs_ ? kStepWrittenSegments << doublings
                     : std::min(kStepWrittenSegments << doublings, kSegmentsSyncedSinglyMax);
  std::vector<std::shared_ptr<SegmentFiles>> large;
  for (uint64_t copied = 0;
       !to_move_.empty() && copied < kStepCopiedBytes << doublings && large.size() < segments_max;
       to_move_.pop_back()) {
    const SegmentKey& key = to_move_.back();
    const auto segment = journal_.index().summary(key);
    if (!segment) continue;
    const bool has_owner = segment->owner && !segment->owner->dropped();
    // A reused file has old bytes where the journal has the records.
    const bool covers_old_bytes =
        all_retired_ && has_owner && segment->has_records && segment->owner->records().on_disk();
    if (has_owner && (!segment->small || covers_old_bytes)) {
      large.push_back(segment->owner);
    } else {
      copied += copy_forward(key);
    }
  }
  if (!large.empty()) write_back(large, unsynced_directories);
}

uint64_t JournalCleaner::copy_forward(const SegmentKey& key) {
  JournalIndex& index = journal_.index();
  const auto segment = index.summary(key);
  if (!segment) return 0;
  if (!segment->small) index.keep(key);
  uint64_t copied = 0;
  for (const bool ack_log : {false, true}) {
    const JournalSlice slice = index.slice(key, ack_log);
    for (const JournalSlice::Run& run : slice.runs(kCopyRecordBytes)) {
      buffer_.resize(run.bytes);
      std::string path;
      if (FileError error = slice.overlay(buffer_, run.offset, Blocking::yes, &path)) {
        warn("read " + path, error);
        return copied;
      }
      const ByteSpan payload(buffer_);
      journal_.append({.kind = JournalKind::write,
                       .segment = key,
                       .incarnation = segment->incarnation,
                       .offset = run.offset,
                       .ack_log = ack_log,
                       .copy = true,
                       .seals = slice.sealed && run.offset + run.bytes == slice.end(),
                       .has_file = segment->has_file},
                      {&payload, 1});
      copied += kJournalHeadBytes + run.bytes;
    }
  }
  return copied;
}

FileError JournalCleaner::write_streams(SegmentFiles& segment,
                                        std::vector<std::shared_ptr<File>>& written,
                                        std::set<std::string>& unsynced_directories) {
  for (const bool ack_log : {false, true}) {
    const JournalSlice slice = journal_.index().slice(segment.key(), ack_log);
    if (slice.empty()) continue;
    LogStream& stream = ack_log ? segment.acks() : segment.records();
    bool created = false;
    FileError error = stream.write_back(slice, buffer_, written, created);
    if (error == boost::system::errc::no_such_file_or_directory) {
      error =
          make_directories(files_, options_.data_dir, segment.directory(), unsynced_directories);
      if (!error) error = stream.write_back(slice, buffer_, written, created);
    }
    if (created) unsynced_directories.insert(segment.directory());
    if (error) return error;
  }
  return {};
}

FileError JournalCleaner::sync_written(const std::vector<std::shared_ptr<File>>& written,
                                       bool at_once, std::set<std::string>& unsynced_directories) {
  if (at_once && !written.empty()) {
    if (FileError error = written.front()->sync_file_system()) return error;
    unsynced_directories.clear();
    return {};
  }
  for (const auto& file : written) file->start_sync();
  for (const auto& file : written) {
    const bool all_is_synced = options_.durability == Durability::fsync;
    if (FileError error = all_is_synced ? file->sync_data() : sync_without_losing(*file))
      return error;
  }
  for (; !unsynced_directories.empty(); unsynced_directories.erase(unsynced_directories.begin())) {
    if (FileError error = files_.sync_directory(*unsynced_directories.begin())) return error;
  }
  return {};
}

/// A failed sync needs no new part here. The journal keeps the bytes and goes on overruling the
/// files, and the next attempt writes all of them again.
bool JournalCleaner::write_back(const std::vector<std::shared_ptr<SegmentFiles>>& segments,
                                std::set<std::string>& unsynced_directories) {
  const bool at_once = trusts_syncfs_ && segments.size() > kSegmentsSyncedSinglyMax;
  std::vector<std::shared_ptr<File>> written;
  std::vector<SegmentFiles*> complete, failed;
  for (const auto& segment : segments) {
    const FileError error = write_streams(*segment, written, unsynced_directories);
    if (error) warn("write a segment in " + segment->directory(), error);
    (error ? failed : complete).push_back(segment.get());
    // syncfs reports the errors since its descriptor was opened, so the first one is enough.
    if (at_once && !written.empty()) written.resize(1);
  }
  if (FileError error = sync_written(written, at_once, unsynced_directories)) {
    warn("sync a segment in " + segments.front()->directory(), error);
    failed.insert(failed.end(), complete.begin(), complete.end());
    complete.clear();
  }
  for (SegmentFiles* segment : complete) {
    journal_.note_end({segment->key(), false}, segment->records_end, true);
    journal_.note_end({segment->key(), true}, segment->acks().end(), true);
    segment->records().written_back();
    segment->acks().written_back();
    journal_.append({.kind = JournalKind::applied,
                     .segment = segment->key(),
                     .incarnation = segment->incarnation()});
  }
  // A segment that cannot be written must not keep the oldest file, or the journal would grow.
  // On a nearly full disk the copy would fail too, and take the room of the acknowledgements.
  for (const SegmentFiles* segment : failed) {
    if (!scarce_) (void)copy_forward(segment->key());
  }
  return failed.empty();
}

}  // namespace tarry
