// Disk space of what is gone in a segment that something keeps (a parked message, one that is out
// for days).
//
// The records of a sealed segment stay where they are, so that no position changes and nothing has
// to be moved and told to others. Of each range of gone records, the first one's head is written
// over by a skip record, and the blocks behind it are given back to the file system as a hole.
// Order: the events that say "gone" are durable; the skip records are; only then come the holes. So
// a crash anywhere leaves gone records, skip records, or holes behind them.
//
// On a full disk the events may need the space of the holes, so the holes do not wait for them. If
// the process dies in between, the next run reports those settled records as damaged.
#include "storage/segment/compaction.h"

#include <algorithm>

#include "storage/files/file_calls.h"
#include "storage/format/segment_index.h"
#include "storage/journal/journal.h"

namespace tarry {
namespace {

constexpr uint32_t kHoleBlockBytes = 4096;

struct DeadRange {
  uint32_t offset = 0, end = 0;
  OrdinalRun ordinals;
  uint64_t hole_start() const {
    return (uint64_t{offset} + kHeadBytes + kHoleBlockBytes - 1) / kHoleBlockBytes *
           kHoleBlockBytes;
  }
  uint64_t hole_end() const { return uint64_t{end} / kHoleBlockBytes * kHoleBlockBytes; }
  bool holds_a_block() const { return hole_start() < hole_end(); }
  /// A file system with larger blocks only fills the partial ones with zeros.
  uint64_t freed_bytes(uint64_t block_bytes) const {
    const uint64_t first = (hole_start() + block_bytes - 1) / block_bytes;
    return (std::max(hole_end() / block_bytes, first) - first) * block_bytes;
  }
};

/// Where the gone ordinals lie, by the segment's index; neighbours as one range.
std::vector<DeadRange> dead_ranges(ByteSpan index_bytes, const std::vector<OrdinalRun>& gone,
                                   uint32_t passed) {
  std::vector<DeadRange> ranges;
  const auto add = [&](uint32_t ordinal, uint32_t count, uint64_t offset, uint64_t bytes) {
    if (ordinal + count > passed) return;
    if (!ranges.empty() && ranges.back().end == offset) {
      ranges.back().end += static_cast<uint32_t>(bytes);
      ranges.back().ordinals.count += count;
    } else {
      ranges.push_back(
          {static_cast<uint32_t>(offset), static_cast<uint32_t>(offset + bytes), {ordinal, count}});
    }
  };
  IndexReader index(index_bytes);
  uint32_t ordinal = 0;
  uint64_t offset = kFileHeaderBytes;
  size_t next = 0;
  while (auto run = index.next()) {
    const uint32_t end = ordinal + run->count;
    if (run->skipped) {
      add(ordinal, run->count, offset, run->bytes);
      offset += run->bytes;
    } else {
      while (next < gone.size() && gone[next].first + gone[next].count <= ordinal) ++next;
      for (size_t i = next; i < gone.size() && gone[i].first < end; ++i) {
        const uint32_t first = std::max(gone[i].first, ordinal);
        const uint32_t last = std::min(gone[i].first + gone[i].count, end);
        add(first, last - first, offset + uint64_t{first - ordinal} * run->bytes,
            uint64_t{last - first} * run->bytes);
      }
      offset += uint64_t{run->count} * run->bytes;
    }
    ordinal = end;
  }
  std::erase_if(ranges, [](const DeadRange& r) { return !r.holds_a_block(); });
  return ranges;
}

}  // namespace

void Compaction::aim_at(std::shared_ptr<SegmentFiles> sealed, uint32_t records_end) {
  files = std::move(sealed);
  segment = files->key().number;
  end = records_end;
  path = LogStream::part_name(segment_base_name(files->directory(), segment), false, 0);
}

void Compaction::sync_events(Journal& journal) {
  LogStream& acks = files->acks();
  FileError error;
  if (acks.on_disk()) error = change_file(store_files, acks.path(), sync_without_losing);
  if (is_absent(error)) error = {};  // On a full disk the last part may not have been created yet.
  if (!error && acks.in_journal()) error = journal.sync();
  event_sync_error = error;
  event_sync = EventSync::done;
}

uint32_t Compaction::count_of_gone() const {
  uint32_t count = 0;
  for (const OrdinalRun& run : gone) count += run.count;
  return count;
}

Result<std::vector<std::byte>> Compaction::read_index(File& file) {
  const auto size = file.size();
  if (!size) return size.error();
  std::vector<std::byte> footer(*size > end ? *size - end : 0);
  if (const auto read = file.pread(footer, end); !read) return read.error();
  const auto head = check_record(footer, files->seed());
  lacks_footer = !head || head->kind != RecordKind::footer;
  if (lacks_footer) return std::vector<std::byte>();
  return std::vector(footer.begin() + kHeadBytes, footer.begin() + head->length - kTrailerBytes);
}

Result<uint64_t> Compaction::punch() {
  if (event_sync_error) return event_sync_error;
  auto file = store_files.open(path, FileSystem::Open::write);
  if (!file) return file.error();
  const auto index = read_index(**file);
  if (!index) return index.error();
  if (lacks_footer) return uint64_t{0};
  const std::vector<DeadRange> ranges = dead_ranges(*index, gone, passed);
  const uint64_t block_bytes = std::max<uint64_t>((*file)->block_bytes(), kHoleBlockBytes);
  uint64_t bytes = 0;
  gone = std::vector<OrdinalRun>();
  for (const DeadRange& range : ranges) {
    bytes += range.freed_bytes(block_bytes);
    gone.push_back(range.ordinals);
  }
  if (bytes < kWorthBytes) return uint64_t{0};
  for (const DeadRange& range : ranges) {
    std::byte head[kHeadBytes];
    encode_skip(head, range.ordinals.first, range.ordinals.count, range.end - range.offset,
                files->seed());
    if (FileError error = write_at(**file, head, range.offset)) return error;
  }
  if (files->durable) {  // No start reads the others.
    const bool was_synced = event_sync == EventSync::none;
    if (FileError error = was_synced ? (*file)->sync_data() : sync_without_losing(**file))
      return error;
  }
  for (const DeadRange& range : ranges) {
    if (FileError error = (*file)->punch(range.hole_start(), range.hole_end() - range.hole_start()))
      return error;
  }
  return bytes;
}

}  // namespace tarry
