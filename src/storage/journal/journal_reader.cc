#include "storage/journal/journal_reader.h"

#include <array>

#include "tarrymq/storage/store_error.h"

namespace tarry {

Result<JournalReader::Change> JournalReader::read_from(JournalFile& file) const {
  std::array<std::byte, kJournalHeadBytes> head{};
  if (FileError error = file.read(head, next_.offset, Blocking::yes)) return error;
  if (!journal_head_is_intact(head.data(), file.name().seed, next_.offset))
    return make_error_code(StoreError::damaged);
  Change change{next_, decode_journal_head(head.data()), {}};
  change.payload.resize(change.record.payload_bytes);
  if (FileError error = file.read(change.payload, next_.offset + kJournalHeadBytes, Blocking::yes))
    return error;
  if (journal_payload_checksum(change.payload) != change.record.payload_checksum)
    return make_error_code(StoreError::damaged);
  return change;
}

Result<std::optional<JournalReader::Change>> JournalReader::next(
    std::chrono::milliseconds patience) {
  using std::chrono::steady_clock;
  const auto deadline = steady_clock::now() + patience;
  while (index_.wait_beyond(
      next_, std::chrono::ceil<std::chrono::milliseconds>(deadline - steady_clock::now()))) {
    // The end comes first: if it is in a later file, this one has stopped growing.
    const JournalPosition end = index_.end();
    const std::shared_ptr<JournalFile> file = index_.file_from(next_.file);
    const JournalPosition begin = index_.begin();
    // Position 0 stands for the beginning of a journal that was empty when the reader was made.
    const bool from_start = next_ == JournalPosition{} && begin == JournalPosition{1, 0};
    if (!file || (next_ < begin && !from_start))
      return make_error_code(boost::system::errc::result_out_of_range);
    if (file->name().sequence > next_.file) {
      next_ = {file->name().sequence, 0};
    } else if (next_.offset < file->end) {
      auto change = read_from(*file);
      // The file may have been retired and reused during the read.
      if (!change && next_ < index_.begin())
        return make_error_code(boost::system::errc::result_out_of_range);
      if (!change) return change.error();
      next_.offset += static_cast<uint32_t>(change->record.bytes());
      if (!change->record.copy && change->record.kind != JournalKind::applied)
        return std::optional(std::move(*change));
    } else if (end.file > next_.file) {
      next_ = {next_.file + 1, 0};
    }
  }
  return std::optional<Change>();
}

}  // namespace tarry
