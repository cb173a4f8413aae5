// Applies a leader's changes to a follower's segments.
#include "storage/replication/replica_segments.h"

#include <algorithm>
#include <cstring>
#include <utility>

#include "storage/replication/set_aside.h"

namespace tarry {

ReplicaSegments::Segment& ReplicaSegments::add(const SegmentKey& key, uint64_t incarnation,
                                               bool body_files) {
  Barrier& barrier = disk_.barrier();
  Segment& segment = segments_.try_emplace(segments_.end(), key)->second;
  segment.extent.incarnation = incarnation;
  segment.files = std::make_shared<SegmentFiles>(
      SegmentHome{disk_.files(), barrier.open_files(), barrier.journal().index(),
                  LogPlace(log_directory(disk_.options().data_dir, key), key.queue_id, key.lane),
                  incarnation, key.number, body_files});
  return segment;
}

ReplicaSegments::Segment* ReplicaSegments::find(const Change& change) {
  const auto found = segments_.find(change.segment);
  const bool matches =
      found != segments_.end() && found->second.extent.incarnation == change.incarnation;
  return matches ? &found->second : nullptr;
}

void ReplicaSegments::begin_comparison(ChangeFrameWriter& holdings) {
  if (is_punching()) disk_.removal_thread().wait();
  punches_.clear();
  leaving_.clear();
  comparing_ = true;
  for (auto& [key, segment] : segments_) {
    segment.staged.reset();
    segment.wiped_count = 0;
    const SegmentExtent& extent = segment.extent;
    const SegmentHolding holding{extent,
                                 !extent.sealed && segment.records.size > extent.records_end,
                                 segment.acks.size > extent.acks_end};
    const OwnedChange entry = holding.encode(key);
    holdings.add(entry.change, entry.payload);
  }
}

Applied ReplicaSegments::apply(const Change& change, ByteSpan payload, const HeldFrame& frame) {
  if (change.kind == ChangeKind::remove_queue) {
    return remove_queue(change);
  }
  Segment* segment = find(change);
  if (change.kind == ChangeKind::remove_segment)
    return segment != nullptr ? remove(*segment, change) : Applied{};
  if (change.kind == ChangeKind::punch) {
    auto gone = decode_ordinal_runs(payload);
    if (!gone) return malformed_change("bad holes");
    punches_[change.segment] = {change.incarnation, std::move(*gone)};
    return {};
  }
  if (change.offset < kFileHeaderBytes || payload.size() > UINT32_MAX - change.offset)
    return malformed_change("a change outside a segment");
  if (change.kind == ChangeKind::cut) return segment != nullptr ? cut(*segment, change) : Applied{};
  if (segment == nullptr) {
    if (Applied problem = create(change, segment)) return problem;
  }
  if (change.kind == ChangeKind::stage_acks) return stage_acks(*segment, change, payload);
  if (change.kind == ChangeKind::replace_acks) return replace_acks(*segment, change);
  return change.kind == ChangeKind::footer ? footer(*segment, change, payload)
                                           : write(*segment, change, payload, frame);
}

Applied ReplicaSegments::create(const Change& change, Segment*& created) {
  if (change.offset != kFileHeaderBytes)
    return malformed_change("the middle of an unknown segment");
  // No leader chooses such an incarnation, and a start refuses a journal that has a write with it.
  if (checksum_seed(change.incarnation) == 0)
    return malformed_change("a segment whose checksum seed is 0");
  const auto other = segments_.find(change.segment);
  if (other != segments_.end()) {
    if (Applied problem = remove(other->second, change)) return problem;
    leaving_.insert(change.segment);
  }
  if (Applied problem = disk_problem(finish_earlier_removals(change.segment))) return problem;
  created = &add(change.segment, change.incarnation, change.has(Change::kBodyFiles));
  if (change.has(Change::kPooled) && disk_.options().durability == Durability::fsync)
    created->files->records().use_pool(disk_.pool());
  return {};
}

/// An earlier leader may have used the same number, or deleted the queue without an answer. What is
/// left to do of those removals would take the new segment along.
std::string ReplicaSegments::finish_earlier_removals(const SegmentKey& key) {
  const std::string directory = log_directory(disk_.options().data_dir, key);
  const std::string mark = LogStream::retired_name(segment_base_name(directory, key.number));
  const auto queue = vanishing_queues_.find(key.queue_id);
  const bool is_vanishing = queue != vanishing_queues_.end();
  if (!is_vanishing && !leaving_.contains(key) && !disk_.files().status(mark)) return {};
  if (std::string failure = disk_.flush(); !failure.empty()) return failure;
  leaving_.clear();
  if (is_vanishing) {
    if (!*queue->second) disk_.removal_thread().wait();
    if (!*queue->second) return directory + " has not been removed yet";
    vanishing_queues_.erase(queue);
  }
  return disk_.files().status(mark) ? "could not remove " + mark + "; restart this node" : "";
}

Applied ReplicaSegments::write(Segment& segment, const Change& change, ByteSpan bytes,
                               const HeldFrame& frame) {
  const bool ack_log = change.has(Change::kAckLog);
  SegmentExtent& extent = segment.extent;
  const bool fits = ack_log ? change.offset == kFileHeaderBytes || change.offset == extent.acks_end
                            : !extent.sealed;
  if (!fits || change.has(Change::kContinued)) return malformed_change("a write out of order");
  Stream& stream = ack_log ? segment.acks : segment.records;
  const auto end = static_cast<uint32_t>(change.offset + bytes.size());
  const uint32_t known = std::clamp(stream.size, change.offset, end) - change.offset;
  if (known > 0 && !change.has(Change::kDoubtful)) {
    if (Applied problem = disk_problem(overwrite(segment, change, bytes.first(known))))
      return problem;
  }
  if (known < bytes.size()) {
    BarrierCall call;
    call.kind = ack_log ? BarrierCall::Kind::copied_events : BarrierCall::Kind::copied_records;
    call.files = segment.files;
    call.offset = change.offset + known;
    call.bytes = std::span(*frame).subspan(
        static_cast<size_t>(bytes.data() - frame->data()) + known, bytes.size() - known);
    call.events = frame;
    stream = {end, disk_.add(std::move(call))};
  }
  if (ack_log) {
    extent.acks_digest =
        extend_digest(change.offset == kFileHeaderBytes ? 0 : extent.acks_digest, bytes);
    extent.acks_end = end;
  } else if (change.has(Change::kEndsRecord)) {
    extent.records_end = std::max(extent.records_end, end);
    if (extent.records_end == end) segment.ends_with_record = !change.has(Change::kDoubtful);
    if (segment.ends_with_record) segment.files->records_end = extent.records_end;
  }
  return {};
}

std::string ReplicaSegments::flush_for(const Stream& stream) {
  return disk_.is_durable(stream.batch) ? "" : disk_.flush();
}

std::string ReplicaSegments::read(Segment& segment, bool ack_log, uint32_t offset,
                                  std::vector<std::byte>& out) {
  if (std::string failure = flush_for(ack_log ? segment.acks : segment.records); !failure.empty())
    return failure;
  StreamReader reader = (ack_log ? segment.files->acks() : segment.files->records()).snapshot();
  return reader.read(out, offset) ? "" : reader.failure();
}

std::vector<std::byte> ReplicaSegments::fetch(const Change& change, uint32_t bytes) {
  Segment* segment = find(change);
  if (segment == nullptr || change.offset >= segment->records.size) return {};
  std::vector<std::byte> ours(std::min(bytes, segment->records.size - change.offset));
  if (!read(*segment, false, change.offset, ours).empty()) ours.clear();
  return ours;
}

std::string ReplicaSegments::keep_original(Segment& segment, const Change& change) {
  if (!change.has(Change::kKeepOriginal)) return {};
  if (std::string failure = disk_.flush(); !failure.empty()) return failure;
  return set_segment_aside(disk_.files(), disk_.options().data_dir, *segment.files,
                           segment.records.size, segment.acks.size);
}

std::string ReplicaSegments::overwrite(Segment& segment, const Change& change, ByteSpan bytes) {
  const bool ack_log = change.has(Change::kAckLog);
  std::vector<std::byte> ours(bytes.size());
  if (std::string failure = read(segment, ack_log, change.offset, ours); !failure.empty())
    return failure;
  const auto first = static_cast<size_t>(std::ranges::mismatch(ours, bytes).in1 - ours.begin());
  if (first == bytes.size()) return {};
  size_t end = bytes.size();
  while (ours[end - 1] == bytes[end - 1]) --end;
  if (std::string failure = keep_original(segment, change); !failure.empty()) return failure;
  Journal& journal = disk_.barrier().journal();
  SegmentFiles& files = *segment.files;
  if (!std::exchange(files.journaled, true)) journal.index().adopt(segment.files);
  (ack_log ? files.acks() : files.records())
      .overwrite_in(journal, change.offset + first, bytes.subspan(first, end - first));
  disk_.journal_changed();
  return {};
}

Applied ReplicaSegments::footer(Segment& segment, const Change& change, ByteSpan bytes) {
  if (change.has(Change::kAckLog) || !check_record(bytes, segment.files->seed()))
    return malformed_change("a bad footer");
  const auto end = static_cast<uint32_t>(change.offset + bytes.size());
  std::vector<std::byte> ours(segment.records.size == end ? bytes.size() : 0);
  if (Applied problem =
          ours.empty() ? Applied{} : disk_problem(read(segment, false, change.offset, ours)))
    return problem;
  if (!std::ranges::equal(ours, bytes)) {
    if (Applied problem = cut(segment, change)) return problem;
    BarrierCall call;
    call.kind = BarrierCall::Kind::copied_footer;
    call.files = segment.files;
    call.offset = change.offset;
    call.events = std::make_shared<std::vector<std::byte>>(bytes.begin(), bytes.end());
    segment.records = {end, disk_.add(std::move(call))};
  }
  segment.extent.records_end = change.offset;
  segment.extent.sealed = true;
  return {};
}

/// A start after a crash must not take a cut for a loss. No round may run between this and the cut,
/// because the journal's cleaner would note the old end again.
std::string ReplicaSegments::expect_less(Segment& segment, bool ack_log, uint32_t end) {
  SegmentFiles& files = *segment.files;
  if (!ack_log) files.records_end = std::min(files.records_end, end);
  // The manifest shows only committed records, and the cleaner may just have added one.
  if ((ack_log ? files.acks() : files.records()).on_disk()) {
    if (std::string failure = disk_.commit_journal(); !failure.empty()) return failure;
  }
  Journal& journal = disk_.barrier().journal();
  if (journal.manifest().end_of({files.key(), ack_log}) <= end) return {};
  journal.note_end({files.key(), ack_log}, end, true);
  return disk_.commit_journal();
}

Applied ReplicaSegments::cut(Segment& segment, const Change& change) {
  const bool ack_log = change.has(Change::kAckLog);
  SegmentExtent& extent = segment.extent;
  Stream& stream = ack_log ? segment.acks : segment.records;
  if (ack_log && change.offset != kFileHeaderBytes && change.offset != extent.acks_end)
    return malformed_change("a cut out of order");
  if (stream.size <= change.offset) return {};
  if (Applied problem = disk_problem(keep_original(segment, change))) return problem;
  if (Applied problem = disk_problem(flush_for(stream))) return problem;
  if (Applied problem = disk_problem(expect_less(segment, ack_log, change.offset))) return problem;
  if (ack_log) {
    extent.acks_end = change.offset;
    if (change.offset == kFileHeaderBytes) extent.acks_digest = 0;
  } else {
    extent.records_end = std::min(extent.records_end, change.offset);
    extent.sealed = segment.ends_with_record = false;
  }
  LogStream& bytes = ack_log ? segment.files->acks() : segment.files->records();
  if (const FileError error = bytes.cut(change.offset, disk_.barrier().journal()))
    return disk_problem("could not truncate " + bytes.path() + ": " + error.message());
  if (bytes.in_journal()) disk_.journal_changed();
  stream.size = change.offset;
  return {};
}

Applied ReplicaSegments::stage_acks(Segment& segment, const Change& change, ByteSpan bytes) {
  if (change.offset == kFileHeaderBytes) {
    segment.staged = std::make_unique<StagedAcks>(disk_.files(), disk_.options().data_dir,
                                                  segment.files, nullptr);
  }
  if (!segment.staged || segment.staged->end() != change.offset)
    return malformed_change("a piece of an ack log out of order");
  const FileError error = segment.staged->append(bytes);
  return disk_problem(error ? "could not write a compacted ack log: " + error.message() : "");
}

Applied ReplicaSegments::replace_acks(Segment& segment, const Change& change) {
  const std::unique_ptr<StagedAcks> staged = std::move(segment.staged);
  if (!staged || staged->end() != change.offset) return malformed_change("an incomplete ack log");
  if (Applied problem = disk_problem(keep_original(segment, change))) return problem;
  if (Applied problem = disk_problem(disk_.flush())) return problem;
  LogStream& acks = segment.files->acks();
  if (const FileError error = disk_.barrier().install_acks(*staged, acks.end()))
    return disk_problem("could not replace " + acks.path() + ": " + error.message());
  disk_.journal_changed();
  segment.acks.size = segment.extent.acks_end = change.offset;
  segment.extent.acks_digest = staged->digest();
  return {};
}

Applied ReplicaSegments::remove(Segment& segment, const Change& change) {
  if (Applied problem = disk_problem(keep_original(segment, change))) return problem;
  const SegmentKey key = segment.files->key();
  BarrierCall call;
  call.kind = BarrierCall::Kind::remove;
  call.files = segment.files;
  call.recycle = segment.punches == 0;
  (void)disk_.add(std::move(call));
  segments_.erase(key);
  if (comparing_) {
    leaving_.insert(key);
    maybe_empty_queues_.insert(key.queue_id);
  }
  return {};
}

Applied ReplicaSegments::remove_queue(const Change& change) {
  const uint64_t id = change.segment.queue_id;
  for (auto first = segments_.lower_bound({id, 0, 0});
       first != segments_.end() && first->first.queue_id == id;) {
    if (Applied problem = remove((first++)->second, change)) return problem;
  }
  if (disk_.barrier().journal().forget_files_of(id)) disk_.journal_changed();
  const auto gone = vanishing_queues_[id] = std::make_shared<std::atomic<bool>>(false);
  removed_queues_.push_back({disk_.mark(), id, gone});
  return {};
}

}  // namespace tarry
