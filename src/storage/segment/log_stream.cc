#include "storage/segment/log_stream.h"

#include <fmt/core.h>

#include <algorithm>

#include "storage/files/file_calls.h"
#include "storage/journal/journal_index.h"
#include "storage/segment/stream_reader.h"

namespace tarry {
namespace {

std::string usual_end(uint64_t queue_id, uint8_t lane) {
  return fmt::format("/{:016x}/{}", queue_id, lane);
}

}  // namespace

std::string segment_base_name(const std::string& directory, uint32_t number) {
  return fmt::format("{}/{:08x}", directory, number);
}

std::string queue_directory_name(uint64_t queue_id) { return fmt::format("{:016x}", queue_id); }

std::string log_directory(const std::string& data_dir, const SegmentKey& segment) {
  return data_dir + "/queues" + usual_end(segment.queue_id, segment.lane);
}

LogPlace::LogPlace(std::string directory, uint64_t queue_id, uint8_t lane)
    : queue_id_(queue_id), lane_(lane) {
  const std::string end = usual_end(queue_id, lane);
  has_usual_end_ = directory.ends_with(end);
  if (has_usual_end_) directory.resize(directory.size() - end.size());
  root_ = SharedValue(std::move(directory));
}

std::string LogPlace::directory() const {
  return has_usual_end_ ? *root_ + usual_end(queue_id_, lane_) : *root_;
}

LogStream::Disk& LogStream::disk() const {
  Disk* found = disk_.load(std::memory_order_acquire);
  if (found) return *found;
  auto made = std::make_unique<Disk>(home_.open_files);
  return disk_.compare_exchange_strong(found, made.get()) ? *made.release() : *found;
}

FileHeader LogStream::header() const {
  const SegmentKey key = home_.key();
  FileHeader header;
  header.ack_log = ack_log_;
  header.number = key.number;
  header.incarnation = home_.incarnation;
  header.queue_id = key.queue_id;
  header.lane = key.lane;
  if (home_.body_files && !ack_log_) header.version = kFormatVersion;
  return header;
}

std::string LogStream::part_name(const std::string& base, bool ack_log, uint32_t part) {
  std::string name = base;
  if (part) name += "." + std::to_string(part);
  return name + (ack_log ? ".ack" : ".seg");
}

void LogStream::restore(std::vector<Part> parts, uint64_t clean_end, bool cut) {
  end_ = durable_end_ = clean_end;
  on_disk_ = has_durable_file_ = std::ranges::any_of(parts, &Part::on_disk);
  part_created_ = parts.back().on_disk;
  const bool as_new =
      !on_disk_ && parts.size() == 1 && parts[0].index == 0 && parts[0].start == kFileHeaderBytes;
  if (!as_new || has_disk()) disk().parts = std::move(parts);
  in_journal_ = home_.journal.holds(home_.key(), ack_log_);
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
  if (disk().writing) return disk().writing;
  const Part part = disk().parts.back();
  if (auto open = disk().cached.get(part.index); open.writable && part_created_) return open.file;
  std::string path = part_path(part.index);
  if (!part_created_ && disk().pool && part.index == 0 && !written_over_)
    written_over_ = disk().pool->take(path);
  const bool there = part_created_ || written_over_;
  auto file = home_.files.open(path, there ? FileSystem::Open::write : FileSystem::Open::create);
  if (!file) {
    // Whoever removed the directory took it along: the next try makes a new one.
    if (is_absent(file.error())) written_over_ = false;
    return file.error();
  }
  std::shared_ptr<File> opened = std::move(*file);
  if (!part_created_) {
    if (FileError error = write_header(*opened, part)) return error;
    on_disk_ = true;
    part_created_ = true;
    std::lock_guard lock(disk().mutex);
    disk().parts.back().on_disk = true;
    created = true;
    disk().writing = opened;
    unsynced_ = true;
  }
  disk().cached.put({opened, part.index, true});
  return opened;
}

FileError LogStream::write_header(File& file, const Part& part) const {
  FileHeader header = this->header();
  header.written_over = written_over_ && part.index == 0;
  header.part = part.index;
  header.start = part.start;
  return write_file_header(file, header);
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
    disk().writing = *file;
    unsynced_ = true;
    unwritten_from_ = next = i;
  }
  return written_over_ ? write_end() : FileError{};
}

/// Of a file that was longer before.
FileError LogStream::write_end() {
  const std::string path = part_path(0);
  const Piece& last = pieces_.back();
  const uint64_t end = last.offset + last.bytes;
  disk().pool->note_end(path, end);
  if (!ends_here_) return {};
  if (FileError error = disk().writing->truncate(end)) return error;
  disk().pool->forget_end(path);
  written_over_ = false;
  return {};
}

uint64_t LogStream::unsynced_bytes() const {
  uint64_t bytes = 0;
  for (size_t i = 0; i < unwritten_from_; ++i) bytes += pieces_[i].bytes;
  return bytes;
}

std::unique_ptr<std::string> LogStream::give_to_pool() {
  if (!uses_pool() || !part_created_ || !single_part()) return {};
  auto name = disk().pool->put(part_path(0));
  return name ? std::make_unique<std::string>(std::move(*name)) : nullptr;
}

void LogStream::clear_durable() {
  if (unwritten_from_) {
    durable_end_ = pieces_[unwritten_from_ - 1].offset + pieces_[unwritten_from_ - 1].bytes;
    has_durable_file_ = true;
  }
  pieces_.erase(pieces_.begin(), pieces_.begin() + static_cast<ptrdiff_t>(unwritten_from_));
  unwritten_from_ = 0;
  release_file();
  unsynced_ = false;
}

/// Without giving the space back, each attempt would leave a copy behind and fill the disk.
void LogStream::leave_failed_file() {
  if (part_created_) {
    const Part& part = disk().parts.back();
    const std::string name = part_path(part.index);
    // Part 0 always stays, because an ack log without it would look like a lost segment.
    if (part.index > 0 && part.start == durable_end_ && !home_.files.unlink(name)) {
      part_created_ = false;  // it held nothing durable, so a new file takes its number
    } else if (auto file = home_.files.open(name, FileSystem::Open::write)) {
      (void)(*file)->truncate(durable_end_);  // if this fails, the next part overrules the rest
    }
  }
  start_new_part();
}

void LogStream::start_new_part() {
  disk().cached.clear();
  std::lock_guard lock(disk().mutex);
  if (part_created_) {
    if (written_over_) disk().pool->forget_end(part_path(0));
    written_over_ = false;
    disk().parts.push_back({disk().parts.back().index + 1, durable_end_});
  }
  disk().parts.back().on_disk = false;
  part_created_ = false;
  disk().writing.reset();
  unsynced_ = false;
  unwritten_from_ = 0;
}

void LogStream::drop_pieces() {
  if (has_disk())
    disk().cached.clear();  // an open descriptor would keep the space of the unlinked file
  pieces_.clear();
  unwritten_from_ = 0;
  release_file();
  unsynced_ = false;
}

FileError LogStream::replace_with(const std::string& path, uint64_t end) {
  const uint32_t index = disk().parts.back().index;
  const std::string name = part_path(index);
  // Freeing the old file's blocks takes long, and this descriptor keeps that out of the rename.
  auto old_file = home_.files.open(name, FileSystem::Open::read);
  const std::lock_guard lock(disk().mutex);
  if (FileError error = home_.files.rename(path, name)) return error;
  if (old_file) disk().replaced = std::move(*old_file);
  disk().cached.clear();
  disk().parts = {{index}};
  ++disk().replacements;
  end_ = durable_end_ = end;
  on_disk_ = has_durable_file_ = part_created_ = true;
  return {};
}

void LogStream::drop_replaced(SegmentPool& pool) {
  pool.close_later(std::move(disk().replaced));
  for (uint32_t part = 0; part < disk().parts.back().index; ++part)
    (void)home_.files.unlink(part_path(part));  // A start ignores it.
}

FileError LogStream::retire() {
  uint32_t last;
  {
    std::lock_guard lock(disk().mutex);
    last = disk().parts.back().index;
  }
  for (uint32_t part = 0; part <= last; ++part) {
    FileError error = home_.files.rename(part_path(part), retired_name(home_.base_name()));
    if (!is_absent(error)) return error;
  }
  const FileError error =
      home_.files.open(retired_name(home_.base_name()), FileSystem::Open::create).error();
  return is_absent(error) ? FileError{} : error;
}

void LogStream::empty_retired() {
  if (const auto file = home_.files.open(retired_name(home_.base_name()), FileSystem::Open::write))
    (void)(*file)->truncate(0);  // it is unlinked later in any case
}

FileError LogStream::unlink_all(SegmentPool* discard_to) {
  disk().cached.clear();
  FileError first_error;
  if (written_over_) disk().pool->forget_end(part_path(0));
  // All numbers up to the last: a part that failed or was superseded may lie there too.
  const auto unlink = [&](const std::string& path) {
    if (discard_to && discard_to->discard(path)) return;
    FileError error = home_.files.unlink(path);
    if (error && !is_absent(error) && !first_error) first_error = error;
  };
  for (uint32_t part = 0; part <= disk().parts.back().index; ++part) unlink(part_path(part));
  if (ack_log_ && !first_error) unlink(retired_name(home_.base_name()));
  return first_error;
}

void LogStream::unlink_later(SegmentPool& pool) {
  disk().cached.clear();
  for (uint32_t part = 0; part <= disk().parts.back().index; ++part)
    pool.unlink_later(part_path(part));
}

LogStream::Reader LogStream::reader(uint64_t offset) {
  if (!has_disk()) return {nullptr, Part{.on_disk = false}};
  std::lock_guard lock(disk().mutex);
  size_t i = disk().parts.size() - 1;
  while (i > 0 && disk().parts[i].start > offset) --i;
  return {disk().cached.get(disk().parts[i].index).file, disk().parts[i],
          i + 1 < disk().parts.size() ? disk().parts[i + 1].start : UINT64_MAX,
          disk().replacements};
}

std::string LogStream::path(uint64_t offset) { return part_path(reader(offset).part.index); }

Result<size_t> LogStream::read_file(Reader from, std::span<std::byte> out, uint64_t offset,
                                    Blocking blocking) {
  if (blocking == Blocking::no) {
    if (from.file) return from.file->pread_nowait(out, offset);
    return make_error_code(boost::system::errc::resource_unavailable_try_again);
  }
  if (!from.file) {
    // Opening it for reading works even after the file system has become read-only.
    auto file = home_.files.open(part_path(from.part.index), FileSystem::Open::read);
    if (!file) return file.error();
    from.file = std::move(*file);
    const std::lock_guard lock(disk().mutex);
    if (from.replacements == disk().replacements)
      disk().cached.put({from.file, from.part.index, false});
  }
  auto bytes = from.file->pread(out, offset);
  if (!bytes)
    disk().cached.clear();  // the descriptor may be stale, so the next attempt opens a new one
  return bytes;
}

Result<size_t, std::string> LogStream::read(std::span<std::byte> out, uint64_t offset) {
  std::string failed_path;
  const auto bytes = read(out, offset, Blocking::yes, &failed_path);
  if (bytes) return *bytes;
  return read_failure_text(failed_path.empty() ? path(offset) : failed_path, bytes.error());
}

Result<size_t> LogStream::read(std::span<std::byte> out, uint64_t offset, Blocking blocking,
                               std::string* failed_journal_path) {
  constexpr size_t kPiecesWithoutBlockingMax = 128;  // each takes a system call on the shard
  if (!in_journal()) return read_file(reader(offset), out, offset, blocking);
  const JournalSlice slice =
      home_.journal.slice(home_.key(), ack_log_, offset, offset + out.size());
  const Reader from = reader(offset);
  // The journal forgets a segment that was removed, and the missing file reports that.
  if (!slice.known || (slice.empty() && from.part.on_disk))
    return read_file(from, out, offset, blocking);
  const size_t journal_bytes = slice.empty() ? 0 : std::min(slice.end() - offset, out.size());
  size_t bytes = 0;
  if (from.part.on_disk && !slice.covers(offset, out.size())) {
    auto got = read_file(from, out, offset, blocking);
    if (got) bytes = *got;
    if (!got && blocking == Blocking::yes) return got;
  }
  if (blocking == Blocking::no) {
    // What the file did not give may just not be in memory, so zeros cannot stand in for it.
    const bool complete = !from.part.on_disk || bytes >= journal_bytes ||
                          slice.covers(offset + bytes, journal_bytes - bytes);
    if (!complete || slice.pieces.size() > kPiecesWithoutBlockingMax)
      return make_error_code(boost::system::errc::resource_unavailable_try_again);
  }
  if (bytes < journal_bytes && !slice.covers(offset + bytes, journal_bytes - bytes))
    std::ranges::fill(out.subspan(bytes, journal_bytes - bytes), std::byte{0});
  if (FileError error = slice.overlay(out, offset, blocking, failed_journal_path)) return error;
  return std::max(bytes, journal_bytes);
}

StreamReader LogStream::snapshot() {
  StreamReader snapshot(home_.files, home_.base_name(), ack_log_);
  if (in_journal()) snapshot.journal = home_.journal.slice(home_.key(), ack_log_);
  snapshot.parts = {Part{.on_disk = false}};
  if (!has_disk()) return snapshot;
  std::lock_guard lock(disk().mutex);
  snapshot.parts = disk().parts;
  return snapshot;
}

}  // namespace tarry
