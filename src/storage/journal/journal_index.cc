#include "storage/journal/journal_index.h"

#include <algorithm>
#include <utility>

#include "storage/segment/segment_files.h"
#include "tarrymq/runtime/invariant.h"

namespace tarry {

const std::shared_ptr<JournalFile>* JournalIndex::find_file(uint32_t sequence) const {
  const auto found = std::partition_point(
      files_.begin(), files_.end(),
      [sequence](const auto& file) { return sequence_precedes(file->name().sequence, sequence); });
  return found == files_.end() ? nullptr : &*found;
}

JournalSlice JournalIndex::slice(const SegmentKey& segment, bool ack_log, uint64_t from,
                                 uint64_t to) const {
  JournalSlice slice;
  const std::lock_guard lock(mutex_);
  const auto entry = entries_.find(segment);
  if (entry == entries_.end()) return slice;
  const Stream& stream = entry->second.stream(ack_log);
  slice.known = true;
  slice.sealed = stream.sealed;
  for (auto extent = std::ranges::upper_bound(stream.extents, from, {}, &Extent::end);
       extent != stream.extents.end() && extent->offset < to; ++extent) {
    const auto* file = find_file(extent->place.file);
    TARRY_INVARIANT(file != nullptr && (*file)->name().sequence == extent->place.file);
    slice.pieces.push_back({extent->offset, extent->bytes, extent->place.offset, *file});
  }
  return slice;
}

bool JournalIndex::holds(const SegmentKey& segment, bool ack_log) const {
  const std::lock_guard lock(mutex_);
  const auto entry = entries_.find(segment);
  return entry != entries_.end() && !entry->second.stream(ack_log).extents.empty();
}

JournalIndex::Summary JournalIndex::summarize(const Entries::value_type& entry) const {
  const Entry& known = entry.second;
  return {.number = entry.first.number,
          .incarnation = known.incarnation,
          .has_records = !known.stream(false).extents.empty(),
          .has_acks = !known.stream(true).extents.empty(),
          .has_file = known.has_file,
          .bytes = known.bytes,
          .small = known.bytes < small_bytes_,
          .damaged = known.damaged,
          .owner = known.owner.lock()};
}

std::optional<JournalIndex::Summary> JournalIndex::summary(const SegmentKey& segment) const {
  const std::lock_guard lock(mutex_);
  const auto entry = entries_.find(segment);
  if (entry == entries_.end() || entry->second.bytes == 0) return {};
  return summarize(*entry);
}

std::vector<JournalIndex::Summary> JournalIndex::segments_of(uint64_t queue_id,
                                                             uint8_t lane) const {
  std::vector<Summary> found;
  const std::lock_guard lock(mutex_);
  const auto last = entries_.upper_bound({queue_id, lane, UINT32_MAX});
  for (auto entry = entries_.lower_bound({queue_id, lane, 0}); entry != last; ++entry) {
    if (entry->second.bytes > 0) found.push_back(summarize(*entry));
  }
  return found;
}

std::vector<SegmentKey> JournalIndex::segments() const {
  std::vector<SegmentKey> keys;
  const std::lock_guard lock(mutex_);
  for (const auto& [key, entry] : entries_) {
    if (entry.bytes > 0) keys.push_back(key);
  }
  return keys;
}

std::vector<SegmentKey> JournalIndex::segments_in_oldest_file(size_t count) {
  const uint32_t oldest = files_.front()->name().sequence;
  const auto uses_it = [oldest](const Stream& stream) {
    return std::ranges::any_of(
        stream.extents, [oldest](const Extent& extent) { return extent.place.file == oldest; });
  };
  const std::lock_guard lock(mutex_);
  std::vector<SegmentKey>& written = written_segments_.front();
  const auto first = written.end() - static_cast<ptrdiff_t>(std::min(count, written.size()));
  std::vector<SegmentKey> keys(first, written.end());
  written.erase(first, written.end());
  // A segment is listed twice if the index forgot it between two writes.
  std::sort(keys.begin(), keys.end());
  keys.erase(std::unique(keys.begin(), keys.end()), keys.end());
  std::erase_if(keys, [&](const SegmentKey& key) {
    const auto entry = entries_.find(key);
    if (entry == entries_.end()) return true;
    if (std::ranges::any_of(entry->second.streams, uses_it)) return false;
    // The file may still be written, and the segment's next write has to list it again.
    if (entry->second.last_file == oldest) entry->second.last_file.reset();
    return true;
  });
  written.insert(written.end(), keys.begin(), keys.end());
  return keys;
}

void JournalIndex::adopt(const std::shared_ptr<SegmentFiles>& owner) {
  const std::lock_guard lock(mutex_);
  entries_[owner->key()].owner = owner;
}

JournalPosition JournalIndex::end() const {
  const std::lock_guard lock(mutex_);
  return end_;
}

void JournalIndex::add_file(std::shared_ptr<JournalFile> file) {
  const std::lock_guard lock(mutex_);
  if (files_.empty() && end_ == JournalPosition{}) end_ = {file->name().sequence, 0};
  files_.push_back(std::move(file));
  written_segments_.emplace_back();
}

void JournalIndex::drop_last_file() {
  const std::lock_guard lock(mutex_);
  files_.pop_back();
  written_segments_.pop_back();
}

void JournalIndex::drop_oldest_file() {
  std::shared_ptr<JournalFile> closing;  // closing may block, so it happens after the unlock
  const std::lock_guard lock(mutex_);
  closing = std::move(files_.front());
  files_.pop_front();
  written_segments_.pop_front();
}

void JournalIndex::apply(const JournalRecord& record, JournalPosition position, bool intact) {
  const std::lock_guard lock(mutex_);
  apply_locked(record, position, intact);
}

void JournalIndex::commit(ByteSpan records) {
  const std::lock_guard lock(mutex_);
  JournalFile& file = *files_.back();
  end_ = {file.name().sequence, file.end};
  while (!records.empty()) {
    const JournalRecord record = decode_journal_head(records.data());
    apply_locked(record, end_, true);
    end_.offset += static_cast<uint32_t>(record.bytes());
    records = records.subspan(record.bytes());
  }
  file.end = end_.offset;
}

void JournalIndex::set_end(uint32_t offset) {
  const std::lock_guard lock(mutex_);
  files_.back()->end = offset;
  if (offset > 0) end_ = {files_.back()->name().sequence, offset};
}

uint64_t JournalIndex::resident_bytes_of(const Entry& entry) const {
  return entry.kept || entry.bytes < small_bytes_ ? entry.bytes : 0;
}

void JournalIndex::keep(const SegmentKey& segment) {
  const std::lock_guard lock(mutex_);
  const auto entry = entries_.find(segment);
  if (entry == entries_.end()) return;
  resident_bytes_ += entry->second.bytes - resident_bytes_of(entry->second);
  entry->second.kept = true;
}

void JournalIndex::clear(Entry& entry) {
  resident_bytes_ -= resident_bytes_of(entry);
  entry.streams = {};
  entry.bytes = 0;
  entry.kept = entry.damaged = false;
}

void JournalIndex::apply_locked(const JournalRecord& record, JournalPosition position,
                                bool intact) {
  const SegmentKey& key = record.segment;
  switch (record.kind) {
    case JournalKind::write:
      if (record.fits_stream()) write(record, position, intact);
      break;
    case JournalKind::applied:
    case JournalKind::remove_segment:
      if (const auto entry = entries_.find(key); entry != entries_.end()) {
        clear(entry->second);
        if (record.kind == JournalKind::remove_segment || entry->second.owner.expired())
          entries_.erase(entry);
      }
      break;
    case JournalKind::remove_queue:
      for (auto entry = entries_.lower_bound({key.queue_id, 0, 0});
           entry != entries_.end() && entry->first.queue_id == key.queue_id;
           entry = entries_.erase(entry)) {
        clear(entry->second);
      }
      break;
    case JournalKind::in_file:
    case JournalKind::mark:
      break;
  }
}

void JournalIndex::write(const JournalRecord& record, JournalPosition position, bool intact) {
  Entry& entry = entries_[record.segment];
  if (entry.incarnation != record.incarnation) clear(entry);
  entry.incarnation = record.incarnation;
  entry.has_file |= record.has_file;
  if (std::exchange(entry.last_file, position.file) != position.file)
    written_segments_.back().push_back(record.segment);
  Stream& stream = entry.stream(record.ack_log);
  const Extent extent{
      record.offset, record.payload_bytes, {position.file, position.offset + kJournalHeadBytes}};
  if (record.copy && !intact) {
    // A torn copy must not hide its original.
    const auto original = std::ranges::upper_bound(stream.extents, extent.offset, {}, &Extent::end);
    if (original != stream.extents.end() && original->offset < extent.end()) return;
  }
  entry.damaged |= !intact;
  resident_bytes_ -= resident_bytes_of(entry);
  // Streams only grow, so a new write at some offset means that a start cut the stream there.
  replace(entry, stream, extent.offset, record.copy ? extent.end() : UINT32_MAX,
          extent.bytes > 0 ? std::optional(extent) : std::nullopt);
  stream.sealed = record.seals || (record.copy && stream.sealed);
  resident_bytes_ += resident_bytes_of(entry);
}

/// Takes the range [from, to) out of the stream's extents, and puts `extent` there.
void JournalIndex::replace(Entry& entry, Stream& stream, uint32_t from, uint32_t to,
                           std::optional<Extent> extent) {
  std::vector<Extent>& extents = stream.extents;
  auto first = extents.end();
  if (!extents.empty() && extents.back().end() > from)
    first = std::ranges::upper_bound(extents, from, {}, &Extent::end);
  auto last = first;
  for (; last != extents.end() && last->offset < to; ++last)
    entry.bytes -= uint64_t{kJournalHeadBytes} + last->bytes;
  std::array<Extent, 3> added;
  auto* added_end = added.begin();
  if (first != last && first->offset < from)
    *added_end++ = {first->offset, from - first->offset, first->place};
  if (extent) *added_end++ = *extent;
  if (first != last && (last - 1)->end() > to) {
    const Extent& split = *(last - 1);
    *added_end++ = {
        to, split.end() - to, {split.place.file, split.place.offset + (to - split.offset)}};
  }
  for (const auto* one = added.begin(); one != added_end; ++one)
    entry.bytes += uint64_t{kJournalHeadBytes} + one->bytes;
  const bool shrinks = last - first > 1;
  extents.insert(extents.erase(first, last), added.begin(), added_end);
  if (shrinks) extents.shrink_to_fit();
}

}  // namespace tarry
