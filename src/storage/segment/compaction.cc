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
#include <algorithm>

#include "storage/files/out_of_room.h"
#include "storage/log/log_state.h"
#include "storage/segment/compaction.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

constexpr uint32_t kHoleBlockBytes = 4096;
constexpr uint64_t kWorthBytes = 16u << 10;  // less is not given back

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

/// The store thread calls it. A backup is begun on that thread too, so none begins meanwhile.
Result<uint64_t> punch_unless_copied(StoreContext& store, Compaction& work) {
  Replicator* replicator = work.files->durable ? store.replicator : nullptr;
  work.was_being_copied =
      store.backup_running || (replicator != nullptr && !replicator->begin_punch(*work.files));
  if (work.was_being_copied) return uint64_t{0};
  auto punched = work.punch();
  if (replicator != nullptr)
    replicator->end_punch(*work.files,
                          punched && *punched > 0 ? work.gone : std::vector<OrdinalRun>());
  return punched;
}

}  // namespace

void Compaction::aim_at(std::shared_ptr<SegmentFiles> sealed, uint32_t records_end) {
  files = std::move(sealed);
  segment = files->key().number;
  end = records_end;
  path = LogStream::part_name(segment_base_name(files->directory(), segment), false, 0);
}

void Compaction::sync_events_first(const Journal& journal) {
  LogStream& acks = files->acks();
  if (acks.on_disk()) sync_first.push_back(acks.path());
  if (acks.in_journal()) sync_first.push_back(journal.last_path());
}

Result<uint64_t> Compaction::punch() {
  for (const std::string& ack_path : sync_first) {
    auto acks = store_files.open(ack_path, FileSystem::Open::write);
    const FileError error = acks ? (*acks)->sync_data() : acks.error();
    // On a full disk the last part may not have been created yet.
    if (error && error != boost::system::errc::no_such_file_or_directory) return error;
  }
  auto file = store_files.open(path, FileSystem::Open::write);
  if (!file) return file.error();
  auto size = (*file)->size();
  if (!size) return size.error();
  std::vector<std::byte> footer(*size > end ? *size - end : 0);
  auto read = (*file)->pread(footer, end);
  if (!read) return read.error();
  lacks_footer = footer.size() < kHeadBytes + kTrailerBytes || !check_record(footer, files->seed());
  if (lacks_footer) return uint64_t{0};
  const ByteSpan index =
      ByteSpan(footer).subspan(kHeadBytes, footer.size() - kHeadBytes - kTrailerBytes);
  const std::vector<DeadRange> ranges = dead_ranges(index, gone, passed);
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
    const ByteSpan piece(head);
    if (FileError error = (*file)->pwritev({&piece, 1}, range.offset)) return error;
  }
  if (FileError error = (*file)->sync_data()) return error;
  for (const DeadRange& range : ranges) {
    if (FileError error = (*file)->punch(range.hole_start(), range.hole_end() - range.hole_start()))
      return error;
  }
  return bytes;
}

bool LogState::worth_compacting(const Segment& segment, bool pressing) const {
  // Below three quarters gone it costs more than it gives; after a first time, when half of the
  // rest went too. At rest and during a disk alarm the space matters more than the cost.
  const uint32_t rest = segment.count - segment.compacted_gone;
  const uint32_t usual = segment.compacted_gone ? rest / 2 : rest / 4 * 3;
  return (options.durable || pressing) && segment.has_files && segment.end >= kWorthBytes &&
         segment.gone_count > segment.compacted_gone + (pressing ? rest / 8 : usual) &&
         (pressing || delivered_in(segment) >= segment.count) &&
         segment.files->records().single_part();
}

bool LogState::may_compact(const Segment& segment) const {
  return segment.seal_handed && segment.open_moves == 0 && !segment.all_gone() &&
         std::ranges::none_of(segment.chunks, [&](const Chunk* chunk) {
           return chunk->published != chunk->used || chunk->barrier_refs > 0 ||
                  chunk->end_ordinal <= delivered_in(segment);
         });
}

/// Holes need the index in the footer. At rest or during an alarm no publisher comes to fill the
/// segment, so one waiting message would keep all of it.
void LogState::seal_for_compaction(Segment& segment) {
  segment.sealed = true;
  touch(segment, true);
  shard_.when_durable([] {});  // nothing else asks for a sync if the log is transient
}

/// Begins, goes on or does nothing; true: it wants to be asked again soon.
bool LogState::compact(Segment& segment) {
  if (segment.compaction) {
    Compaction& begun = *segment.compaction;
    const bool may_begin = shard_.passed(begun.ticket) || shard_.context().barrier->out_of_room();
    if (begun.running || !may_begin || shard_.context().backup_running) return true;
    // Bytes in the journal would overrule the holes, and the footer may be among them.
    Barrier& barrier = *shard_.context().barrier;
    if (segment.files->records().in_journal() ||
        barrier.journal().index().holds(segment.files->key(), false)) {
      barrier.request_write_back(segment.files->key());
      return true;
    }
    begun.running = true;
    Shard& shard = shard_.shard();
    shard_.store().on_store_thread([work = segment.compaction, &shard, &store = shard_.context()] {
      auto punched = punch_unless_copied(store, *work);
      shard.post([work, punched] {
        if (work->log) work->log->compacted(*work, punched);
      });
    });
    return true;
  }
  const bool alarm = shard_.store().disk_alarm(), pressing = alarm || at_rest();
  const bool is_large = segment.end >= 2 * kWorthBytes && !segment.all_gone();
  if (!worth_compacting(segment, alarm || (is_large && at_rest())))
    return is_large && !pressing && worth_compacting(segment, true);
  // Cleaning the journal may yet give it a file, and during an alarm nothing else would ask again.
  const bool has_file = segment.files->records().on_disk();
  if (!has_file && (alarm || !is_large)) return alarm;
  if (!may_compact(segment) || (!has_file && !pressing)) {
    if (pressing && !segment.seal_handed && (alarm || is_large)) seal_for_compaction(segment);
    return alarm || (is_large && quiet_ticks_ < 4 * kRestTicks);
  }
  auto work = std::make_shared<Compaction>(shard_.context().files);
  work->log = this;
  work->aim_at(segment.files, segment.end);
  work->ticket = shard_.ticket();
  if (shard_.store().options().durability == Durability::os)
    work->sync_events_first(shard_.context().barrier->journal());
  work->passed = delivered_in(segment);
  work->gone_count = segment.gone_count;
  work->gone = segment.gone_runs();
  segment.compaction = std::move(work);
  return true;
}

void LogState::compacted(Compaction& work, const Result<uint64_t>& punched) {
  Segment* segment = find(work.segment);
  if (!segment || segment->compaction.get() != &work) return;
  const bool needs_room = work.lacks_footer || means_out_of_room(punched.error());
  const bool again = work.was_being_copied || (needs_room && shard_.store().disk_alarm());
  if (!punched && !again) {
    log_for("storage")->warn("{}: could not reclaim space in {}: {}", options.label, work.path,
                             punched.error().message());
  } else if (punched && *punched > 0) {
    segment->hole_bytes = *punched;
  }
  // Also if it came to nothing: not tried again for the same.
  if (!again) segment->compacted_gone = work.gone_count;
  forget_windows(*segment);  // they have records where there are holes now, and a walk may go on
                             // from one into the other
  segment->compaction.reset();
  if (waker) waker();
}

}  // namespace tarry
