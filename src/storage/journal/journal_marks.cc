// Writes the marks by which a start tells a torn write from damage (JOURNAL.md "Marks").
#include <utility>

#include "storage/files/file_calls.h"
#include "storage/journal/journal.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

void Journal::add_mark(JournalRecord mark) {
  mark.kind = JournalKind::mark;
  mark.payload_checksum = journal_payload_checksum({});
  std::vector<std::byte>& records = pending_.empty() ? marks_ : pending_;
  records.resize(records.size() + kJournalHeadBytes);
  encode_journal_head(records.data() + records.size() - kJournalHeadBytes, mark);
}

void Journal::mark_commit(bool is_news) {
  if (!writes_marks()) return;
  add_mark({});
  marks_wait_ = is_news;
  marks_are_old_ = false;
  write_marks();
}

void Journal::mark_synced(const Manifest::Stream& stream, uint64_t end) {
  // The manifest says the same about the files of a cluster's node.
  if (!enabled_ || keeps_manifest_ || end > UINT32_MAX) return;
  add_mark(
      {.segment = stream.segment, .offset = static_cast<uint32_t>(end), .ack_log = stream.ack_log});
  marks_wait_ = true;
  if (!active_) take_marks();  // Only pending records begin a file.
}

void Journal::take_marks() {
  if (!pending_.empty()) return;
  pending_.assign(marks_.begin(), marks_.end());
  marks_.clear();
  marks_written_bytes_ = 0;
}

void Journal::write_marks() {
  if (!active_ || marks_written_bytes_ == marks_.size()) return;
  const JournalFile& file = *index_.files().back();
  seal_heads(marks_, marks_written_bytes_);
  extend_to(file.end + marks_.size());
  // After an error, they are written again with the next records.
  if (!write_at(*active_, ByteSpan(marks_).subspan(marks_written_bytes_),
                file.end + marks_written_bytes_))
    marks_written_bytes_ = marks_.size();
}

void Journal::commit_old_marks() {
  if (marks_wait_ && std::exchange(marks_are_old_, true)) take_marks();
}

/// Removes the records behind a hole, which this start has left out, so that no other uses them.
void Journal::cut_torn_files() {
  for (const auto& file : index_.files()) {
    if (!std::exchange(file->torn, false)) continue;
    const FileError error =
        change_file(files_, file->path(), [&](File& opened) { return opened.truncate(file->end); });
    if (error)
      log_for("storage")->warn("could not truncate {}: {}", file->path(), error.message());
    else
      file->size_bytes = file->end;
  }
}

}  // namespace tarry
