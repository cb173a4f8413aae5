// Records out of their turn: by their position or ordinal, or fresh ones from behind the cursor.
#include <algorithm>
#include <utility>

#include "storage/log/log_reader.h"
#include "storage/segment/compaction.h"

namespace tarry {

/// A record is given up only after a second look that goes to the disk: giving up loses a message.
Fetch LogReader::read(const Position& position, Fetched& out) {
  Segment* segment = log_.find(position.segment);
  if (!segment || position.ordinal >= segment->count || segment->is_gone(position.ordinal))
    return Fetch::none;
  uint32_t offset = 0;
  LocatedRecord at;
  Fetch result = find_record(*segment, position, offset, at);
  if (result == Fetch::none && segment->compaction && segment->compaction->running)
    return Fetch::pending;
  const bool doubted = std::ranges::count(doubted_.view(), position) > 0;
  if (result == Fetch::none && !doubted) {
    doubted_.get().push_back(position);
    forget(*segment);
    return read(position, out);
  }
  if (result == Fetch::none && awaits_repair(*segment, offset)) return Fetch::pending;
  if (result != Fetch::pending && doubted) std::erase(doubted_.get(), position);
  if (result == Fetch::none) {
    log_.report_damage(*segment, offset, 1);
    take_fresh(position, 0);
    log_.gone(*segment, {position.ordinal, 1});
    if (segment->all_gone()) log_.list_sweep();
  }
  if (result != Fetch::ok) return result;
  fill(*segment, position.ordinal, offset, at, out);
  if (out.record.body.in_file()) [[unlikely]] {
    result = log_.bodies->check(out.position);
    if (result == Fetch::none) {
      take_fresh(position, static_cast<uint32_t>(out.record.body.size()));
      log_.settle({out.position, 1});
    }
    if (result != Fetch::ok) return result;
  }
  return out.has_error ? errors_.load(*segment, position.ordinal) : Fetch::ok;
}

/// The store's thread only advises the kernel, which then has all the reads under way at once.
void LogReader::read_ahead(std::span<const Position> positions) {
  struct Range {
    std::shared_ptr<SegmentFiles> files;
    uint32_t offset, bytes;
    ErrorPlace text;
  };
  std::vector<Range> ranges;
  for (const Position& position : positions) {
    const Segment* segment = position.offset == 0 ? nullptr : log_.find(position.segment);
    if (segment == nullptr || position.offset >= segment->published_offset) continue;
    ranges.push_back({segment->files, position.offset, ReadWindows::guess_record_bytes(*segment),
                      segment->errors.place(position.ordinal)});
  }
  if (ranges.empty()) return;
  log_.store().store_thread.run([ranges = std::move(ranges)] {
    for (const Range& range : ranges) {
      range.files->records().will_read(range.offset, range.bytes);
      if (range.text.bytes > 0) range.files->acks().will_read(range.text.offset, range.text.bytes);
    }
  });
}

Fetch LogReader::find_record(Segment& segment, const Position& position, uint32_t& offset,
                             LocatedRecord& at) {
  constexpr uint32_t kNearRecords = 16;
  const Position last = found_.position;
  const bool in_order = found_.end != 0 && position == Position{last.segment, last.ordinal + 1};
  if (!in_order && std::exchange(found_.in_order, false)) {
    // Another reader takes over, and the one that went in order must find its place again.
    if (Segment* left = log_.find(last.segment)) {
      LookUps& places = left->look_ups.get();
      places.keep(places.before(last.ordinal), {last.ordinal, last.offset});
    }
  }
  offset = in_order && position.offset == 0 ? found_.end : position.offset;
  if (offset == 0) offset = segment.taken.view().offset_of(position.ordinal);
  const Fetch result = offset == 0 ? resolve(segment, position.ordinal, offset) : Fetch::ok;
  if (result != Fetch::ok) return result;
  const bool jumps =
      last.segment != position.segment || position.ordinal - last.ordinal > kNearRecords;
  const Fetch found =
      windows_.locate(segment, position.ordinal, offset, jumps ? Use::scattered : Use::near, at);
  // A skip says that the record was settled and its space given back, but the ack log does not.
  if (found == Fetch::none || (found == Fetch::ok && at.head.kind == RecordKind::skip)) {
    found_ = {};
    return Fetch::none;
  }
  if (found == Fetch::ok)
    found_ = {{segment.number, position.ordinal, offset},
              offset + at.head.length,
              in_order && position.offset == 0};
  return found;
}

/// Finds where a record starts when only its ordinal is known: walks from the nearest place known
/// to be at or before it (a chunk in memory, an earlier look-up, the cursor, the segment's first
/// record). One look-up after the other in ascending order costs one step each. `reached` gets the
/// place where a complete walk has ended, which is behind the record if that is missing.
Fetch LogReader::resolve(Segment& segment, uint32_t ordinal, uint32_t& offset,
                         LookUps::Place* reached) {
  uint32_t at_ordinal = segment.first_ordinal, at_offset = segment.first_offset;
  const auto start_from = [&](uint32_t from_ordinal, uint32_t from_offset) {
    if (from_ordinal <= ordinal && from_ordinal >= at_ordinal && from_offset >= kFileHeaderBytes) {
      at_ordinal = from_ordinal;
      at_offset = from_offset;
    }
  };
  if (at_ordinal > ordinal || segment.compacted_gone > 0) {  // it may have become a hole
    at_ordinal = 0;
    at_offset = kFileHeaderBytes;
  }
  auto behind = std::ranges::upper_bound(segment.chunks, ordinal, {}, &Chunk::first_ordinal);
  if (behind != segment.chunks.begin()) {
    const Chunk& chunk = **(behind - 1);
    start_from(chunk.first_ordinal, chunk.start);
  }
  const LookUps::Place place = segment.look_ups.view().before(ordinal);
  start_from(place.ordinal, place.offset);
  if (&segment == cursor_.segment) start_from(cursor_.ordinal, cursor_.offset);
  bool on_disk = false;
  uint32_t marked = at_offset;
  while (at_ordinal < ordinal) {
    LocatedRecord at;
    const bool written = on_disk && at_offset < segment.published_offset;
    const Use use = on_disk ? Use::walk : Use::elsewhere;
    Fetch result = written ? windows_.locate_on_disk(segment, at_ordinal, at_offset, use, at)
                           : windows_.locate(segment, at_ordinal, at_offset, use, at);
    // A chunk still has what on disk is the beginning of one long skip record: a walk that comes
    // out of it ends up inside of that. As it was written, the segment can be walked from its
    // start.
    if (result == Fetch::none && !on_disk) {
      on_disk = true;
      at_ordinal = 0;
      at_offset = kFileHeaderBytes;
      continue;
    }
    if (result == Fetch::none && at_offset < segment.published_offset) {
      result = pass_gap(segment, at_ordinal, at_offset);
      if (result == Fetch::ok) continue;
    }
    // The next try goes on from here.
    if (result == Fetch::pending) segment.look_ups.get().keep(place, {at_ordinal, at_offset});
    if (result != Fetch::ok) return result;
    if (!on_disk && at_offset - marked >= LookUps::kMarkBytes && !segment.find_chunk(at_offset)) {
      segment.look_ups.get().mark({at_ordinal, at_offset});
      marked = at_offset;
    }
    at_ordinal += at.head.covered_ordinals();
    at_offset += at.head.covered_bytes();
  }
  if (reached) *reached = {at_ordinal, at_offset};
  if (at_ordinal != ordinal) return Fetch::none;  // inside of what was never written
  segment.look_ups.get().keep(place, {at_ordinal, at_offset});
  offset = at_offset;
  return Fetch::ok;
}

/// What is not whole at this place may be records that were settled and never came to the disk, or
/// damage: either is no reason to give up those behind it. Goes to the next whole one, which the
/// store's thread looks for once.
Fetch LogReader::pass_gap(Segment& segment, uint32_t& ordinal, uint32_t& offset) {
  if (!segment.gaps) segment.gaps = std::make_unique<std::map<uint32_t, LookUps::Place>>();
  if (auto known = segment.gaps->find(offset); known != segment.gaps->end()) {
    ordinal = known->second.ordinal;
    offset = known->second.offset;
    return Fetch::ok;
  }
  look_behind_damage(LogReading::Kind::gap, segment, ordinal, offset);
  return Fetch::pending;
}

Fetch LogReader::published_ms(const Position& position, uint64_t& out) {
  Segment* segment = log_.find(position.segment);
  if (!segment) return Fetch::none;
  uint32_t offset = position.offset;
  RecordHead head{};
  Fetch fetch = offset == 0 ? resolve(*segment, position.ordinal, offset) : Fetch::ok;
  if (fetch == Fetch::ok) fetch = windows_.locate_head(*segment, offset, head);
  if (fetch != Fetch::ok) return fetch;
  if (head.kind != RecordKind::record || head.ordinal != position.ordinal) return Fetch::none;
  out = head.published_ms;
  return fetch;
}

Fetch LogReader::first_fresh_ms(uint64_t& out) {
  const uint32_t from = cursor_.segment ? cursor_.segment->number : 0;
  for (auto it = std::ranges::lower_bound(log_.segments, from, {}, &Segment::number);
       it != log_.segments.end(); ++it) {
    const Segment& segment = **it;
    const uint32_t begin = delivered_in(segment);
    Position first{segment.number, segment.not_fresh.find(begin, segment.count, false), 0};
    if (first.ordinal >= segment.count || segment.all_gone()) continue;
    if (first.ordinal == begin)
      first.offset = &segment == cursor_.segment ? cursor_.offset : segment.first_offset;
    const Fetch fetch = first == first_fresh_ ? Fetch::ok : published_ms(first, first_fresh_ms_);
    if (fetch == Fetch::ok) first_fresh_ = first;
    out = first_fresh_ms_;
    return fetch;
  }
  return Fetch::none;
}

[[gnu::flatten]] bool LogReader::is_fresh(const Position& position) const {
  const Segment* segment = log_.find(position.segment);
  const uint32_t ordinal = position.ordinal;
  if (!segment || ordinal >= segment->count || ordinal < delivered_in(*segment)) return false;
  return !segment->is_gone(ordinal) && !segment->not_fresh.test(ordinal);
}

[[gnu::flatten]] bool LogReader::take_fresh(const Position& position, uint32_t body_bytes) {
  if (!is_fresh(position)) return false;
  hide_from_cursor(*log_.find(position.segment), position.ordinal, body_bytes);
  return true;
}

void LogReader::hide_from_cursor(Segment& segment, uint32_t ordinal, uint32_t body_bytes) {
  segment.not_fresh.set(ordinal);
  // The quick way of the cursor looks at no bits.
  if (&segment == cursor_.segment) cursor_.chunk = nullptr;
  peeked_bytes_ = 0;
  --log_.fresh_count;
  log_.fresh_bytes = log_.fresh_count == 0
                         ? 0
                         : log_.fresh_bytes - std::min<uint64_t>(log_.fresh_bytes, body_bytes);
  log_.active = true;
}

bool LogReader::restore_fresh(const Position& position, uint32_t body_bytes) {
  Segment* segment = log_.find(position.segment);
  const uint32_t ordinal = position.ordinal;
  if (!segment || ordinal < delivered_in(*segment) || segment->is_gone(ordinal)) return false;
  if (!segment->not_fresh.reset(ordinal)) return false;
  ++log_.fresh_count;
  log_.fresh_bytes += body_bytes;
  urgent_from_ = std::min(urgent_from_, position);
  log_.note_change(*segment, {ordinal, 1});
  // The cursor has not passed it, so the delivered mark is right again.
  if (!segment->found_undelivered.test(ordinal))
    log_.put_note(*segment, ordinal, DeliveryNote::delivered);
  return true;
}

Fetch LogReader::next_fresh_in(Segment& segment, const Position& from, Fetched& out) {
  if (segment.number < from.segment || segment.all_gone()) return Fetch::none;
  uint32_t ordinal = delivered_in(segment);
  if (segment.number == from.segment) ordinal = std::max(ordinal, from.ordinal);
  for (; (ordinal = segment.not_fresh.find(ordinal, segment.count, false)) < segment.count;
       ++ordinal) {
    if (segment.is_gone(ordinal)) continue;
    uint32_t offset = 0;
    LocatedRecord at;
    const Fetch result = find_record(segment, {segment.number, ordinal, 0}, offset, at);
    if (result == Fetch::none) continue;  // the cursor will report it
    if (result == Fetch::ok) fill(segment, ordinal, offset, at, out);
    return result;
  }
  return Fetch::none;
}

Fetch LogReader::next_recovered(TtlSearch& search, Fetched& out) {
  auto it = std::ranges::lower_bound(log_.segments, search.from.segment, {}, &Segment::number);
  for (; it != log_.segments.end(); ++it) {
    Segment& segment = **it;
    if (!segment.found_ttl) {
      if (delivered_in(segment) < segment.count) search.greatest_expiry_ms = UINT64_MAX;
      continue;
    }
    const Fetch result = next_fresh_in(segment, search.from, out);
    if (result == Fetch::none) continue;
    if (result == Fetch::ok) {
      search.from = {segment.number, out.position.ordinal + 1, 0};
      search.greatest_expiry_ms =
          std::max(search.greatest_expiry_ms, out.record.expires_ms(UINT64_MAX));
    }
    return result;
  }
  return Fetch::none;
}

Fetch LogReader::peek_urgent(Fetched& out) {
  auto it = std::ranges::lower_bound(log_.segments, urgent_from_.segment, {}, &Segment::number);
  for (; it != log_.segments.end(); ++it) {
    Segment& segment = **it;
    uint32_t i = delivered_in(segment);
    if (segment.number == urgent_from_.segment) i = std::max(i, urgent_from_.ordinal);
    for (; (i = segment.notes.urgent.find(i, segment.count, true)) < segment.count; ++i) {
      urgent_from_ = {segment.number, i, 0};
      if (!is_fresh(urgent_from_)) continue;
      if (const Fetch fetch = read(urgent_from_, out); fetch != Fetch::none) return fetch;
    }
  }
  urgent_from_ = log_.end_position();
  return Fetch::none;
}

}  // namespace tarry
