// Overwrites the gone records of a sealed segment (WIPE.md "Records").
//
// Each record becomes a skip record of its own, so every offset that a reader may have kept stays
// the beginning of a head. The heads are durable before the zeros behind them are written.
#include <algorithm>
#include <array>
#include <cstring>
#include <map>

#include "storage/format/segment_index.h"
#include "storage/segment/compaction.h"
#include "storage/segment/stream_reader.h"

namespace tarry {
namespace {

constexpr uint32_t kWipedBlockBytes = 4096;
constexpr size_t kWipedWriteBytes = size_t{256} << 10;

/// One gone record, or all that one skip record covers.
struct GonePiece {
  uint32_t offset = 0, bytes = 0;
  OrdinalRun ordinals;
  bool has_skip = false;
};

/// Goes through the gone pieces of a segment once, and joins the writes to neighbours.
class WipePass {
 public:
  WipePass(const Compaction& work, ByteSpan index)
      : work_(work), index_(index), reader_(work.files->records().snapshot()) {}

  /// Returns whether any bytes are left behind the heads.
  Result<bool> write_heads() {
    bool found = false;
    each_piece([&](const GonePiece& piece) {
      if (!piece.has_skip) write_head(piece);
      found = found || !piece.has_skip || clear(piece, false);
    });
    if (FileError error = finish()) return {kAsError, error};
    return found;
  }

  FileError write_zeros() {
    each_piece([this](const GonePiece& piece) {
      if (piece.has_skip) (void)clear(piece, true);
    });
    return finish();
  }

 private:
  template <class Visit>
  void each_piece(Visit visit) {
    const std::vector<OrdinalRun>& gone = work_.gone;
    const auto look_at = [&](uint64_t offset, uint32_t bytes, OrdinalRun ordinals) {
      GonePiece piece{static_cast<uint32_t>(offset), bytes, ordinals};
      if (offset >= covered_ && offset + bytes <= work_.end && examine(piece)) visit(piece);
    };
    IndexReader index(index_);
    uint32_t ordinal = 0;
    uint64_t offset = kFileHeaderBytes;
    for (size_t next = 0; const auto run = index.next();) {
      const uint32_t end = ordinal + run->count;
      if (run->skipped) look_at(offset, run->bytes, {ordinal, run->count});
      while (next < gone.size() && gone[next].first + gone[next].count <= ordinal) ++next;
      for (size_t i = next; !run->skipped && i < gone.size() && gone[i].first < end; ++i) {
        const uint32_t last = std::min(gone[i].first + gone[i].count, end);
        for (uint32_t one = std::max(gone[i].first, ordinal); one < last; ++one)
          look_at(offset + uint64_t{one - ordinal} * run->bytes, run->bytes, {one, 1});
      }
      offset += run->skipped ? run->bytes : uint64_t{run->count} * run->bytes;
      ordinal = end;
    }
  }

  /// Finds out whether a skip record is there already. Returns false if nothing can be done.
  bool examine(GonePiece& piece) {
    std::array<std::byte, kHeadBytes> bytes{};
    if (error_ || piece.bytes / kHeadBytes < piece.ordinals.count ||
        !reader_.read_buffered(bytes, piece.offset, work_.end))
      return false;
    const auto head = check_record(bytes, work_.files->seed());
    piece.has_skip = head && head->kind == RecordKind::skip &&
                     head->ordinal == piece.ordinals.first &&
                     head->header_bytes <= work_.end - piece.offset;
    if (piece.has_skip) piece.bytes = head->header_bytes;
    covered_ = piece.offset + piece.bytes;
    return true;
  }

  /// The rest of a short record is written as it is, so that a row of them takes one call.
  void write_head(const GonePiece& piece) {
    const auto bytes =
        std::span(block_).first(piece.bytes <= kWipedBlockBytes ? piece.bytes : kHeadBytes);
    if (!reader_.read_buffered(bytes, piece.offset, work_.end)) return;
    encode_skip(bytes.data(), piece.ordinals.first, piece.ordinals.count, piece.bytes,
                work_.files->seed());
    put(bytes, piece.offset);
  }

  /// Reports whether anything but zeros follows the head. Holes stay holes.
  bool clear(const GonePiece& piece, bool writes) {
    static const std::array<std::byte, kWipedBlockBytes> kNothing{};
    bool found = false;
    const uint32_t content = piece.offset + kHeadBytes, end = piece.offset + piece.bytes;
    for (uint32_t at = piece.offset; at < end && (writes || !found);) {
      const auto bytes =
          std::span(block_).first(std::min(kWipedBlockBytes - at % kWipedBlockBytes, end - at));
      if (!reader_.read_buffered(bytes, at, work_.end)) break;
      const auto rest = bytes.subspan(std::min<size_t>(std::max(content, at) - at, bytes.size()));
      if (std::memcmp(rest.data(), kNothing.data(), rest.size()) != 0) {
        found = true;
        std::memset(rest.data(), 0, rest.size());
        if (writes) put(bytes, at);
      }
      at += static_cast<uint32_t>(bytes.size());
    }
    return found;
  }

  void put(ByteSpan bytes, uint64_t offset) {
    if (offset != pending_at_ + pending_.size() || pending_.size() >= kWipedWriteBytes) {
      flush();
      pending_at_ = offset;
    }
    pending_.insert(pending_.end(), bytes.begin(), bytes.end());
  }

  void flush() {
    const std::vector<LogStream::Part>& parts = reader_.parts;
    for (size_t i = 0; i < parts.size() && !error_; ++i) {
      const uint64_t from = std::max(pending_at_, parts[i].start);
      const uint64_t to = std::min(pending_at_ + pending_.size(),
                                   i + 1 < parts.size() ? parts[i + 1].start : UINT64_MAX);
      if (from < to && parts[i].on_disk)
        error_ = write(ByteSpan(pending_).subspan(from - pending_at_, to - from), from, i);
    }
    pending_.clear();
  }

  FileError write(ByteSpan bytes, uint64_t offset, size_t part) {
    if (!written_.contains(part)) {
      auto file = work_.store_files.open(reader_.path(offset), FileSystem::Open::write);
      if (!file) return file.error();
      written_[part] = std::move(*file);
    }
    return write_at(*written_[part], bytes, offset);
  }

  FileError finish() {
    flush();
    const bool was_synced = work_.event_sync == Compaction::EventSync::none;
    for (const auto& [part, file] : written_) {
      if (!work_.files->durable) break;  // A start removes the others.
      const FileError error = was_synced ? file->sync_data() : sync_without_losing(*file);
      if (!error) continue;
      file->drop_cached_pages();  // The next attempt has to see what the disk has.
      error_ = error;
    }
    return reader_.error() ? reader_.error() : error_;
  }

  const Compaction& work_;
  const ByteSpan index_;
  StreamReader reader_;
  uint32_t covered_ = 0;  // the end of the last piece
  std::array<std::byte, kWipedBlockBytes> block_{};
  std::vector<std::byte> pending_;
  uint64_t pending_at_ = 0;
  std::map<size_t, std::unique_ptr<File>> written_;  // by their place among the parts
  FileError error_;
};

}  // namespace

FileError Compaction::wipe() {
  if (event_sync_error) return event_sync_error;
  const auto file = store_files.open(files->records().path(), FileSystem::Open::read);
  if (!file) return file.error();
  const auto index = read_index(**file);
  if (!index || lacks_footer) return index.error();
  const Result<bool> found = WipePass(*this, *index).write_heads();
  if (!found) return found.error();
  return *found ? WipePass(*this, *index).write_zeros() : FileError{};
}

}  // namespace tarry
