#include "storage/log_stream.h"

#include <algorithm>

namespace tarry {

LogStream::LogStream(FileSystem& files, std::shared_ptr<OpenFiles> open_files, std::string base,
                     // cppcheck-suppress passedByValue  // a handful of numbers, kept
                     FileHeader header)
    : files_(files), cached_(std::move(open_files)), base_(std::move(base)), header_(header) {}

std::string LogStream::part_name(const std::string& base, bool ack_log, uint32_t part) {
  std::string name = base;
  if (part) name += "." + std::to_string(part);
  return name + (ack_log ? ".ack" : ".seg");
}

void LogStream::restore(std::vector<Part> parts, uint64_t clean_end, bool cut) {
  parts_ = std::move(parts);
  end_ = durable_end_ = clean_end;
  on_disk_ = true;
  part_created_ = true;
  if (cut) start_new_part();
}

void LogStream::add(uint64_t offset, ByteSpan bytes) {
  if (bytes.empty()) return;
  end_ = offset + bytes.size();
  if (unwritten()) {
    Piece& last = pieces_.back();
    if (last.owned.empty() && last.data + last.bytes == bytes.data() &&
        last.offset + last.bytes == offset) {
      last.bytes += bytes.size();
      return;
    }
  }
  pieces_.push_back({offset, bytes.data(), bytes.size(), {}});
}

void LogStream::add_owned(uint64_t offset, std::vector<std::byte> bytes) {
  end_ = offset + bytes.size();
  pieces_.push_back({offset, nullptr, bytes.size(), std::move(bytes)});
}

Result<std::shared_ptr<File>> LogStream::open_part(bool& created) {
  if (writing_) return writing_;
  const Part part = parts_.back();
  if (auto open = cached_.get(part.index); open.writable && part_created_) return open.file;
  std::string path = part_name(base_, header_.ack_log, part.index);
  if (!part_created_ && pool_ && part.index == 0 && !written_over_) {
    written_over_ = pool_->take(path);
    if (written_over_) blocks_bytes_ = pool_->written_min();
  }
  const bool there = part_created_ || written_over_;
  auto file = files_.open(path, there ? FileSystem::Open::write : FileSystem::Open::create);
  if (!file) {
    // Whoever removed the directory took it along: the next try makes a new one.
    if (file.error() == boost::system::errc::no_such_file_or_directory) written_over_ = false;
    return file.error();
  }
  std::shared_ptr<File> opened = std::move(*file);
  if (!part_created_) {
    FileHeader header = header_;
    header.written_over = written_over_;
    header.part = part.index;
    header.start = part.start;
    std::byte bytes[kFileHeaderBytes];
    encode_file_header(bytes, header);
    ByteSpan piece(bytes);
    if (FileError error = opened->pwritev({&piece, 1}, 0)) return error;
    part_created_ = true;
    on_disk_ = true;
    created = true;
    writing_ = opened;
    unsynced_ = true;
  }
  cached_.put({opened, part.index, true});
  return opened;
}

FileError LogStream::write(bool& created) {
  if (!unwritten()) return {};
  const auto file = open_part(created);
  if (!file) return file.error();
  std::vector<ByteSpan> group;
  size_t next = unwritten_from_;
  while (next < pieces_.size()) {
    uint64_t start = pieces_[next].offset, at = start;
    group.clear();
    size_t i = next;
    for (; i < pieces_.size() && pieces_[i].offset == at; ++i) {
      const Piece& p = pieces_[i];
      group.push_back({p.owned.empty() ? p.data : p.owned.data(), p.bytes});
      at += p.bytes;
    }
    if (FileError error = (*file)->pwritev(group, start)) return error;
    writing_ = *file;
    unsynced_ = true;
    blocks_bytes_ += at - start;
    unwritten_from_ = next = i;
  }
  return written_over_ ? write_end() : FileError{};
}

/// Of a file that was longer before.
FileError LogStream::write_end() {
  const std::string path = part_name(base_, header_.ack_log, 0);
  const Piece& last = pieces_.back();
  const uint64_t end = last.offset + last.bytes;
  pool_->note_end(path, end);
  if (!ends_here_) return {};
  if (FileError error = writing_->truncate(end)) return error;
  pool_->forget_end(path);
  written_over_ = false;
  return {};
}

uint64_t LogStream::unsynced_bytes() const {
  uint64_t bytes = 0;
  for (size_t i = 0; i < unwritten_from_; ++i) bytes += pieces_[i].bytes;
  return bytes;
}

std::optional<std::string> LogStream::give_to_pool() {
  if (!pool_ || !part_created_ || !single_part() || blocks_bytes_ < pool_->written_min()) return {};
  return pool_->put(part_name(base_, header_.ack_log, 0));
}

void LogStream::clear_durable() {
  if (unwritten_from_)
    durable_end_ = pieces_[unwritten_from_ - 1].offset + pieces_[unwritten_from_ - 1].bytes;
  pieces_.erase(pieces_.begin(), pieces_.begin() + static_cast<ptrdiff_t>(unwritten_from_));
  unwritten_from_ = 0;
  writing_.reset();
  unsynced_ = false;
}

/// Without giving the space back, each attempt would leave a copy behind and fill the disk.
void LogStream::leave_failed_file() {
  if (part_created_) {
    const Part& part = parts_.back();
    const std::string name = part_name(base_, header_.ack_log, part.index);
    // Part 0 always stays, because an ack log without it would look like a lost segment.
    if (part.index > 0 && part.start == durable_end_ && !files_.unlink(name)) {
      part_created_ = false;  // it held nothing durable, so a new file takes its number
    } else if (auto file = files_.open(name, FileSystem::Open::write)) {
      (void)(*file)->truncate(durable_end_);  // if this fails, the next part overrules the rest
    }
  }
  start_new_part();
}

void LogStream::start_new_part() {
  cached_.clear();
  std::lock_guard lock(mutex_);
  if (part_created_) {
    if (written_over_) pool_->forget_end(part_name(base_, header_.ack_log, 0));
    written_over_ = false;
    parts_.push_back({parts_.back().index + 1, durable_end_});
  }
  part_created_ = false;
  writing_.reset();
  unsynced_ = false;
  unwritten_from_ = 0;
}

void LogStream::drop_pieces() {
  cached_.clear();  // an open descriptor would keep the space of the unlinked file
  pieces_.clear();
  unwritten_from_ = 0;
  writing_.reset();
  unsynced_ = false;
}

FileError LogStream::retire() {
  uint32_t last;
  {
    std::lock_guard lock(mutex_);
    last = parts_.back().index;
  }
  for (uint32_t part = 0; part <= last; ++part) {
    FileError error = files_.rename(part_name(base_, true, part), retired_name(base_));
    if (error != boost::system::errc::no_such_file_or_directory) return error;
  }
  return {};
}

FileError LogStream::unlink_all(SegmentPool* discard_to) {
  cached_.clear();
  FileError first_error;
  if (written_over_) pool_->forget_end(part_name(base_, header_.ack_log, 0));
  // All numbers up to the last: a part that failed or was superseded may lie there too.
  const auto unlink = [&](const std::string& path) {
    if (discard_to && discard_to->discard(path)) return;
    FileError error = files_.unlink(path);
    if (error && error != boost::system::errc::no_such_file_or_directory && !first_error)
      first_error = error;
  };
  for (uint32_t part = 0; part <= parts_.back().index; ++part)
    unlink(part_name(base_, header_.ack_log, part));
  if (header_.ack_log && !first_error) unlink(retired_name(base_));
  return first_error;
}

LogStream::Reader LogStream::reader(uint64_t offset) {
  std::lock_guard lock(mutex_);
  size_t i = parts_.size() - 1;
  while (i > 0 && parts_[i].start > offset) --i;
  return {cached_.get(parts_[i].index).file, parts_[i].index,
          i + 1 < parts_.size() ? parts_[i + 1].start : UINT64_MAX};
}

std::string LogStream::path(uint64_t offset) {
  return part_name(base_, header_.ack_log, reader(offset).part);
}

Result<size_t> LogStream::read(std::span<std::byte> out, uint64_t offset) {
  Reader from = reader(offset);
  if (!from.file) {
    // Opening it for reading works even after the file system has become read-only.
    auto file = files_.open(part_name(base_, header_.ack_log, from.part), FileSystem::Open::read);
    if (!file) return file.error();
    from.file = std::move(*file);
    cached_.put({from.file, from.part, false});
  }
  auto bytes = from.file->pread(out, offset);
  if (!bytes) cached_.clear();  // the descriptor may be stale, so the next attempt opens a new one
  return bytes;
}

}  // namespace tarry
