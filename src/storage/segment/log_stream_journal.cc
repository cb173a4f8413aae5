// Moves the bytes of a stream into the journal, and from there to the stream's files.
#include <algorithm>
#include <utility>

#include "storage/files/file_calls.h"
#include "storage/journal/journal.h"
#include "storage/segment/log_stream.h"

namespace tarry {

bool LogStream::suits_journal(uint32_t bytes_max) const {
  // The offsets in the journal have 32 bits.
  if (unsynced_ || unwritten_from_ > 0 || end_ > UINT32_MAX) return false;
  uint64_t bytes = 0;
  for (const Piece& piece : pieces_) bytes += piece.bytes;
  return bytes < bytes_max;
}

JournalRecord LogStream::journal_record(uint64_t offset) const {
  return {.kind = JournalKind::write,
          .segment = home_.key(),
          .incarnation = home_.incarnation,
          .offset = static_cast<uint32_t>(offset),
          .ack_log = ack_log_};
}

void LogStream::write_to(Journal& journal, bool segment_has_file) {
  static thread_local std::vector<ByteSpan> group;
  in_journal_.store(true, std::memory_order_release);
  for (size_t next = 0; next < pieces_.size();) {
    JournalRecord record = journal_record(pieces_[next].offset);
    group.clear();
    for (uint64_t at = record.offset; next < pieces_.size() && pieces_[next].offset == at; ++next) {
      const Piece& piece = pieces_[next];
      group.emplace_back(piece.owned.empty() ? piece.data : piece.owned.data(), piece.bytes);
      at += piece.bytes;
    }
    record.seals = ends_here_ && next == pieces_.size();
    record.has_file = segment_has_file;
    journal.append(record, group);
  }
  pieces_.clear();
  // With very many queues, most streams are written only once.
  if (durable_end_ == kFileHeaderBytes || ends_here_) pieces_ = std::vector<Piece>();
  durable_end_ = end_;
}

void LogStream::cut_in(Journal& journal) { journal.append(journal_record(durable_end_)); }

void LogStream::overwrite_in(Journal& journal, uint64_t offset, ByteSpan bytes) {
  JournalRecord record = journal_record(offset);
  record.copy = true;  // Unlike a write, a copy leaves the bytes behind it alone.
  in_journal_.store(true, std::memory_order_release);
  journal.append(record, {&bytes, 1});
}

FileError LogStream::cut(uint64_t offset, Journal& journal) {
  const auto shorten = [this](const Part& part, uint64_t size_bytes) -> FileError {
    if (!part.on_disk) return {};
    return change_file(home_.files, part_path(part.index), [&](File& file) {
      const auto size = file.size();
      if (!size || *size <= size_bytes) return size.error();
      const FileError error = file.truncate(size_bytes);
      return error ? error : file.sync_data();
    });
  };
  disk().cached.clear();
  size_t kept = disk().parts.size();
  while (kept > 1 && disk().parts[kept - 1].start > offset) --kept;
  end_ = durable_end_ = offset;
  // A footer vouches for the bytes before it, so it has to go before any of them. An unfinished
  // write-back may have put it into the file as well.
  const JournalSlice slice = home_.journal.slice(home_.key(), ack_log_, offset);
  if (on_disk_ && slice.sealed && !slice.empty()) {
    if (FileError error = shorten(disk().parts.back(), slice.end() - 1)) return error;
    cut_in(journal);
    if (FileError error = journal.commit()) return error;
  } else if (FileError error = kept < disk().parts.size()
                                   ? shorten(disk().parts.back(), kFileHeaderBytes)
                                   : FileError{}) {
    return error;
  }
  // The void bytes of this part would count again once the later parts are gone.
  if (FileError error = shorten(disk().parts[kept - 1], offset)) return error;
  while (disk().parts.size() > kept) {
    FileError error = home_.files.unlink(part_path(disk().parts.back().index));
    if (!error) error = home_.files.sync_directory(home_.place.directory());
    if (error && !is_absent(error)) return error;
    const std::lock_guard lock(disk().mutex);
    disk().parts.pop_back();
  }
  if (std::exchange(written_over_, false)) disk().pool->forget_end(part_path(0));
  part_created_ = disk().parts.back().on_disk;
  ends_here_ = false;
  if (in_journal()) cut_in(journal);
  return {};
}

FileError LogStream::write_back(const JournalSlice& slice, std::vector<std::byte>& buffer,
                                std::vector<std::shared_ptr<File>>& written, bool& created) {
  disk().parts_written_back.clear();
  for (size_t i = 0; i < disk().parts.size(); ++i) {
    if (FileError error = write_back_part(i, slice, buffer, written, created)) return error;
  }
  return {};
}

FileError LogStream::write_back_part(size_t index, const JournalSlice& slice,
                                     std::vector<std::byte>& buffer,
                                     std::vector<std::shared_ptr<File>>& written, bool& created) {
  constexpr uint32_t kWriteBytes = uint32_t{512} << 10;
  const Part part = disk().parts[index];
  const bool last = index + 1 == disk().parts.size();
  const uint64_t part_end = last ? UINT64_MAX : disk().parts[index + 1].start;
  const std::string path = part_path(part.index);
  std::shared_ptr<File> file;
  uint64_t written_end = 0;
  for (const JournalSlice::Run& run : slice.runs(kWriteBytes)) {
    const uint64_t from = std::max<uint64_t>(run.offset, part.start);
    const uint64_t to = std::min(uint64_t{run.offset} + run.bytes, part_end);
    if (from >= to) continue;
    if (!file) {
      auto opened =
          home_.files.open(path, part.on_disk ? FileSystem::Open::write : FileSystem::Open::create);
      if (!opened) return opened.error();
      file = written.emplace_back(std::move(*opened));
      on_disk_ = true;
      disk().parts_written_back.push_back(index);
      // If a part's first bytes are still in the journal, its header may never have been synced.
      if (!part.on_disk || from == part.start) {
        created = true;
        if (FileError error = write_header(*file, part)) return error;
      }
    }
    buffer.resize(to - from);
    if (FileError error = slice.overlay(buffer, from, Blocking::yes)) return error;
    if (FileError error = write_at(*file, buffer, from)) return error;
    written_end = to;
  }
  if (!file || !last) return {};
  if (slice.sealed) {
    if (FileError error = file->truncate(written_end)) return error;
    if (std::exchange(written_over_, false)) disk().pool->forget_end(path);
  } else if (written_over_) {
    disk().pool->note_end(path, written_end);
  }
  return {};
}

void LogStream::written_back() {
  if (has_disk() && !disk().parts_written_back.empty()) {
    has_durable_file_ = true;
    const std::lock_guard lock(disk().mutex);
    for (const size_t index : std::exchange(disk().parts_written_back, {}))
      disk().parts[index].on_disk = true;
    part_created_ = disk().parts.back().on_disk;
  }
  in_journal_.store(false, std::memory_order_release);
}

}  // namespace tarry
