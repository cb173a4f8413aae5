#include "storage/segment/stream_reader.h"

#include <algorithm>

namespace tarry {

std::string StreamReader::path(uint64_t offset) const {
  size_t i = parts.size() - 1;
  while (i > 0 && parts[i].start > offset) --i;
  return LogStream::part_name(base_, ack_log_, parts[i].index);
}

FileError StreamReader::read_part(uint32_t index, std::span<std::byte> out, uint64_t offset) {
  if (std::string wanted = LogStream::part_name(base_, ack_log_, index); wanted != open_path_) {
    file_.reset();
    open_path_ = std::move(wanted);
    auto file = files_.open(open_path_, FileSystem::Open::read);
    if (!file) return file.error();
    file_ = std::move(*file);
  }
  return file_->pread(out, offset).error();
}

void StreamReader::keep_last_piece() {
  constexpr uint32_t kLastPieceBytesMax = 4096;
  if (journal.empty() || journal.pieces.back().bytes > kLastPieceBytesMax) return;
  std::vector<std::byte> bytes(journal.pieces.back().bytes);
  if (read(bytes, journal.pieces.back().offset)) last_piece_ = std::move(bytes);
}

bool StreamReader::read(std::span<std::byte> out, uint64_t offset) {
  if (!last_piece_.empty() && offset >= journal.pieces.back().offset &&
      offset + out.size() <= journal.end()) {
    std::copy_n(last_piece_.data() + (offset - journal.pieces.back().offset), out.size(),
                out.begin());
    return !error_;
  }
  std::fill(out.begin(), out.end(), std::byte{0});
  for (size_t i = 0; i < parts.size() && !error_; ++i) {
    const uint64_t from = std::max(offset, parts[i].start);
    const uint64_t to =
        std::min(offset + out.size(), i + 1 < parts.size() ? parts[i + 1].start : UINT64_MAX);
    if (from >= to || !parts[i].on_disk) continue;
    error_ = read_part(parts[i].index, out.subspan(from - offset, to - from), from);
    if (error_) failed_path_ = open_path_;
  }
  if (!error_) error_ = journal.overlay(out, offset, Blocking::yes, &failed_path_);
  return !error_;
}

bool StreamReader::read_buffered(std::span<std::byte> out, uint64_t offset, uint64_t end) {
  constexpr uint64_t kBufferBytesMin = 512, kBufferBytesMax = 256u << 10;
  if (error_ || offset + out.size() > end) return false;
  if (offset < buffer_start_ || offset + out.size() > buffer_start_ + buffer_.size()) {
    const bool ascends = offset >= buffer_start_ && offset <= buffer_start_ + 2 * buffer_.size();
    const uint64_t ahead = ascends ? std::min(2 * buffer_.size(), kBufferBytesMax) : 0;
    buffer_.resize(std::min(std::max({ahead, kBufferBytesMin, out.size()}), end - offset));
    buffer_start_ = offset;
    if (!read(buffer_, offset)) return false;
  }
  std::copy_n(buffer_.data() + (offset - buffer_start_), out.size(), out.begin());
  return true;
}

}  // namespace tarry
