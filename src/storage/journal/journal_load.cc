#include "storage/journal/journal_load.h"

#include <algorithm>
#include <optional>

#include "storage/format/unknown_content.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

SegmentKey log_key_of(const SegmentKey& segment) { return {segment.queue_id, segment.lane, 0}; }

/// Applies the records of one file to the index.
///
/// Bad bytes are damage if they had been committed, and everything that can still be read is used.
/// Otherwise a crash has torn them, and the file ends there.
class JournalFileScan {
 public:
  JournalFileScan(JournalFile& file, std::span<std::byte> bytes, JournalIndex& index,
                  Manifest& manifest, LoadedJournal& loaded)
      : file_(file), bytes_(bytes), index_(index), manifest_(manifest), loaded_(loaded) {}

  /// `complete` says that the bytes end with the last record. The inventory knows that those before
  /// `least_end` were committed. Returns "" or the reason to refuse the start.
  std::string run(bool complete, size_t least_end) {
    committed_end_ = complete || !file_.name().has_marks() ? bytes_.size() : least_end;
    // No head lies in the zeros that were written ahead of the records.
    size_t zeros_at = bytes_.size();
    while (zeros_at > 0 && bytes_[zeros_at - 1] == std::byte{0}) --zeros_at;
    size_t at = 0;
    while (at < zeros_at && at + kJournalHeadBytes <= bytes_.size()) {
      std::byte* head = bytes_.data() + at;
      const auto offset = static_cast<uint32_t>(at);
      const auto is_intact = [&] {
        return journal_head_is_intact(head, file_.name().seed, offset);
      };
      const bool head_intact = is_intact();
      if (!head_intact &&
          (at != expected_ || !correct_one_byte({head, kJournalHeadBytes}, is_intact))) {
        ++at;
        continue;
      }
      if (const std::string unknown = unknown_in_journal_head(head); !unknown.empty())
        return unknown_content_text(file_.path(), at, unknown);
      const JournalRecord record = decode_journal_head(head);
      const bool whole = record.bytes() <= bytes_.size() - at;
      const bool intact =
          whole && journal_payload_checksum(bytes_.subspan(
                       at + kJournalHeadBytes, record.payload_bytes)) == record.payload_checksum;
      if (!whole) break;
      if (head_intact && intact) {
        if (end_ < at && !was_committed(end_)) {
          file_.torn = true;
          doubtful_.clear();
          break;
        }
        accept_doubtful(at);
        apply(record, offset, true);
        end_ = at + record.bytes();
      } else {
        doubtful_.push_back({record, offset, intact});
      }
      expected_ = at += record.bytes();
    }
    // A power cut may tear one byte off the last head. The next start corrects it only in memory,
    // so later ones must not call it damage.
    const bool only_corrected =
        doubtful_.size() == 1 && doubtful_[0].intact && doubtful_[0].record.payload_bytes == 0;
    if (complete && !(only_corrected && expected_ == bytes_.size())) accept_doubtful(bytes_.size());
    // Only its checksum may have been wrong, and a record that is whole is never a torn one.
    for (const Doubtful& one : doubtful_) {
      if (!one.intact) break;
      apply(one.record, one.offset, true);
      end_ = one.offset + one.record.bytes();
    }
    index_.set_end(static_cast<uint32_t>(end_));
    return {};
  }

 private:
  struct Doubtful {
    JournalRecord record;
    uint32_t offset = 0;
    bool intact = false;  // its payload is
  };

  bool was_committed(size_t offset) {
    for (size_t at = bytes_.size() - kJournalHeadBytes; committed_end_ <= offset && offset < at;
         --at) {
      const std::byte* head = bytes_.data() + at;
      if (journal_head_is_intact(head, file_.name().seed, static_cast<uint32_t>(at)) &&
          decode_journal_head(head).marks_commit())
        committed_end_ = at;
    }
    return offset < committed_end_;
  }

  void apply(const JournalRecord& record, uint32_t offset, bool intact) {
    const JournalPosition place{file_.name().sequence, offset};
    index_.apply(record, place, intact);
    const ByteSpan payload = bytes_.subspan(offset + kJournalHeadBytes, record.payload_bytes);
    if (intact) manifest_.apply(record, payload, place);
    loaded_.synced_ends.apply(record);
  }

  /// Treats everything between the last intact record and `to` as damage. Records with a damaged
  /// payload still count, because each message in them has a checksum of its own.
  void accept_doubtful(size_t to) {
    if (end_ == to) return;
    for (const Doubtful& one : doubtful_) apply(one.record, one.offset, one.intact);
    doubtful_.clear();
    loaded_.damage.push_back(file_.path() + " is damaged between bytes " + std::to_string(end_) +
                             " and " + std::to_string(to) +
                             "; messages there may be lost or delivered again");
    file_.damaged = true;
    end_ = to;
  }

  JournalFile& file_;
  const std::span<std::byte> bytes_;
  JournalIndex& index_;
  Manifest& manifest_;
  LoadedJournal& loaded_;
  size_t end_ = 0;       // of the last record that was applied
  size_t expected_ = 0;  // where the next record begins if nothing is damaged
  size_t committed_end_ = 0;  // as far as it is known yet
  std::vector<Doubtful> doubtful_;
};

std::optional<StoreFailure> load_journal_file(FileSystem& files, JournalFile& file,
                                              std::optional<uint64_t> end_at_stop,
                                              uint64_t least_end, std::vector<std::byte>& buffer,
                                              JournalIndex& index, Manifest& manifest,
                                              LoadedJournal& loaded) {
  const auto opened = files.open(file.path(), FileSystem::Open::read);
  if (!opened) return read_failure(file.path(), opened.error());
  const auto size = (*opened)->size();
  if (!size) return read_failure(file.path(), size.error());
  file.size_bytes = *size;
  // The missing end of a truncated file reads as zeros, and so is reported like other damage.
  buffer.assign(std::min<uint64_t>(end_at_stop.value_or(*size), UINT32_MAX), std::byte{0});
  if (const auto read = (*opened)->pread(buffer, 0); !read)
    return read_failure(file.path(), read.error());
  std::string refusal = JournalFileScan(file, buffer, index, manifest, loaded)
                            .run(end_at_stop.has_value(), least_end);
  if (refusal.empty()) return {};
  return StoreFailure{make_error_code(StoreError::wrong_format), std::move(refusal)};
}

/// Returns the journal files among `entries`, the oldest first.
std::vector<JournalFileName> journal_files_among(const std::vector<DirectoryEntry>& entries) {
  std::vector<JournalFileName> names;
  for (const DirectoryEntry& entry : entries) {
    if (const auto name = JournalFileName::parse(entry.name)) names.push_back(*name);
  }
  const auto is_before_the_wrap = [&](const JournalFileName& name) {
    return sequence_precedes(name.sequence, names.front().sequence);
  };
  std::rotate(names.begin(), std::ranges::find_if(names, is_before_the_wrap), names.end());
  return names;
}

std::string missing_files_text(const std::string& directory, const Inventory::Sizes& names) {
  std::string text;
  for (const auto& [name, end] : names)
    text.append(text.empty() ? "" : ", ").append(directory).append("/").append(name);
  return text + (names.size() == 1 ? " is missing" : " are missing");
}

}  // namespace

void SyncedEnds::apply(const JournalRecord& record) {
  const SegmentKey& key = record.segment;
  if (record.marks_commit()) {
    if (record.seals) *this = {};  // A start has sealed all that the earlier marks were about.
  } else if (record.is_mark() && record.ack_log) {
    acks_[key] = record.offset;
  } else if (record.is_mark()) {
    Place& place = records_[log_key_of(key)];
    if (place.segment <= key.number) place = {key.number, record.offset};
  } else if (record.kind == JournalKind::applied) {
    // A write-back syncs files without a mark.
    acks_.erase(key);
    if (of(key, false)) records_.erase(log_key_of(key));
  }
}

std::optional<uint32_t> SyncedEnds::of(const SegmentKey& segment, bool ack_log) const {
  if (ack_log) {
    const auto found = acks_.find(segment);
    return found == acks_.end() ? std::nullopt : std::optional(found->second);
  }
  const auto found = records_.find(log_key_of(segment));
  if (found == records_.end() || segment.number < found->second.segment) return {};
  return segment.number == found->second.segment ? found->second.offset : 0;
}

Result<LoadedJournal, StoreFailure> load_journal(FileSystem& files,
                                                 const std::shared_ptr<OpenFiles>& open_files,
                                                 const std::string& data_dir,
                                                 const Inventory& inventory, bool accept_loss,
                                                 JournalIndex& index, Manifest& manifest) {
  if (const FileError error = manifest.read(files, data_dir))
    return read_failure(data_dir + "/" + kManifestName, error);
  const std::string directory = data_dir + kJournalDirectory;
  const auto entries = list_if_present(files, directory);
  if (!entries) return read_failure(directory, entries.error());
  LoadedJournal loaded;
  Inventory::Sizes missing = inventory.needed();
  for (const DirectoryEntry& entry : *entries) {
    if (entry.name.ends_with(".spare")) loaded.spare_paths.push_back(directory + "/" + entry.name);
    loaded.has_reserve |= entry.name == kJournalReserveName;
    missing.erase(entry.name);
  }
  if (!missing.empty()) {
    const std::string text = missing_files_text(directory, missing);
    if (!accept_loss) {
      return StoreFailure{make_error_code(StoreError::damaged),
                          text +
                              "; restore the journal, or start once with "
                              "--accept-journal-loss to go on without the messages in it"};
    }
    loaded.damage.push_back(text + "; messages there are lost or delivered again");
  }
  const Inventory::Sizes* at_stop = inventory.of(directory);
  std::vector<std::byte> buffer;
  for (const JournalFileName& name : journal_files_among(*entries)) {
    const std::string text = name.text();
    const JournalFile* before = index.files().empty() ? nullptr : index.files().back().get();
    if (before != nullptr && !sequence_precedes(before->name().sequence, name.sequence)) {
      return StoreFailure{make_error_code(StoreError::damaged),
                          before->path() + " and " + text +
                              " have the same number; one of them is from another data directory"};
    }
    std::optional<uint64_t> end_at_stop;
    if (at_stop != nullptr && at_stop->contains(text)) end_at_stop = at_stop->at(text);
    index.add_file(std::make_shared<JournalFile>(files, open_files, directory, name));
    JournalFile& file = *index.files().back();
    const auto needed = inventory.needed().find(text);
    const bool is_needed = needed != inventory.needed().end();
    const uint64_t least_end = is_needed ? needed->second : 0;
    if (auto failure =
            load_journal_file(files, file, end_at_stop, least_end, buffer, index, manifest, loaded))
      return std::move(*failure);
    // A power cut at durability `os` can do this too, so it does not stop the start.
    if (!file.damaged && is_needed && (file.end == 0 || file.end < least_end)) {
      loaded.damage.push_back(file.path() +
                              (file.size_bytes == 0 ? " is empty" : " has lost its end") +
                              "; its messages are lost or delivered again");
      file.damaged = true;
    }
    // Without an inventory a gap is only a suspicion, because errors of the disk can leave one too.
    if (before != nullptr && before->name().sequence + 1 != name.sequence && file.end > 0 &&
        !is_needed) {
      loaded.damage.push_back("a journal file is missing between " + before->path() + " and " +
                              text + "; its messages are lost, or are delivered again");
    }
  }
  // A run that writes marks gives each file an end in its inventory. After any other run they are
  // out of date, and after a clean stop nothing is torn.
  const bool marks_are_current =
      !inventory.needed().empty() && inventory.needed().begin()->second > 0;
  if (!marks_are_current || !loaded.damage.empty()) loaded.synced_ends = {};
  return loaded;
}

}  // namespace tarry
