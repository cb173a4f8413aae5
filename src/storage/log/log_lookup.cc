// Records out of their turn: by ordinal alone, or fresh ones from behind the cursor.
#include <algorithm>

#include "storage/log/log_state.h"
#include "storage/log/log_readings.h"

namespace tarry {

/// Finds where a record starts when only its ordinal is known: walks from the nearest place known
/// to be at or before it (a chunk in memory, an earlier look-up, the cursor, the segment's first
/// record). One look-up after the other in ascending order costs one step each.
Fetch LogState::resolve(Segment& segment, uint32_t ordinal, uint32_t& offset) {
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
  auto behind = std::upper_bound(segment.chunks.begin(), segment.chunks.end(), ordinal,
                                 [](uint32_t o, const Chunk* c) { return o < c->first_ordinal; });
  if (behind != segment.chunks.begin()) {
    const Chunk& chunk = **(behind - 1);
    start_from(chunk.first_ordinal, chunk.start);
  }
  const LookUps::Place place = segment.look_ups.before(ordinal);
  start_from(place.ordinal, place.offset);
  if (&segment == cursor_.segment) start_from(cursor_.ordinal, cursor_.offset);
  bool on_disk = false;
  uint32_t marked = at_offset;
  while (at_ordinal < ordinal) {
    Located at;
    const bool written = on_disk && at_offset < segment.published_offset;
    walking_from_start_ = on_disk;
    Fetch result = written ? locate_on_disk(segment, at_ordinal, at_offset, false, at)
                           : locate(segment, at_ordinal, at_offset, false, at);
    walking_from_start_ = false;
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
    if (result == Fetch::pending) segment.look_ups.keep(place, {at_ordinal, at_offset});
    if (result != Fetch::ok) return result;
    if (!on_disk && at_offset - marked >= LookUps::kMarkBytes && !segment.find_chunk(at_offset)) {
      segment.look_ups.mark({at_ordinal, at_offset});
      marked = at_offset;
    }
    if (at.head.kind == RecordKind::skip) {
      at_ordinal += at.head.ttl_ms;
      at_offset += at.head.header_bytes;
    } else {
      ++at_ordinal;
      at_offset += at.head.length;
    }
  }
  if (at_ordinal != ordinal) return Fetch::none;  // inside of what was never written
  segment.look_ups.keep(place, {at_ordinal, at_offset});
  offset = at_offset;
  return Fetch::ok;
}

/// What is not whole at this place may be records that were settled and never came to the disk, or
/// damage: either is no reason to give up those behind it. Goes to the next whole one, which the
/// store's thread looks for once.
Fetch LogState::pass_gap(Segment& segment, uint32_t& ordinal, uint32_t& offset) {
  if (!segment.gaps) segment.gaps = std::make_unique<std::map<uint32_t, LookUps::Place>>();
  if (auto known = segment.gaps->find(offset); known != segment.gaps->end()) {
    ordinal = known->second.ordinal;
    offset = known->second.offset;
    return Fetch::ok;
  }
  for (auto& request : reading_) {
    if (request->finds_gap && request->segment == segment.number && request->start == offset)
      return Fetch::pending;
  }
  if (!awaits_mending(segment, offset)) look_behind_damage(segment, ordinal, offset, true);
  return Fetch::pending;
}

void LogState::found_gap(ReadRequest& request) {
  Segment* segment = find(request.segment);
  if (segment && segment->gaps) {
    const bool found = request.next < request.count;
    (*segment->gaps)[request.start] = found ? LookUps::Place{request.next, request.next_offset}
                                            : LookUps::Place{segment->count, segment->end};
  }
}

bool LogState::is_fresh(const Position& position) const {
  const Segment* segment = find(position.segment);
  const uint32_t ordinal = position.ordinal;
  if (!segment || ordinal >= segment->count || ordinal < delivered_in(*segment)) return false;
  return !segment->is_gone(ordinal) && !segment->not_fresh.test(ordinal);
}

bool LogState::take_fresh(const Position& position, uint32_t body_bytes) {
  if (!is_fresh(position)) return false;
  hide_from_cursor(*find(position.segment), position.ordinal, body_bytes);
  return true;
}

void LogState::hide_from_cursor(Segment& segment, uint32_t ordinal, uint32_t body_bytes) {
  segment.not_fresh.set(ordinal);
  // The quick way of the cursor looks at no bits.
  if (&segment == cursor_.segment) cursor_.chunk = nullptr;
  peeked_bytes_ = 0;
  --fresh_count_;
  fresh_bytes_ =
      fresh_count_ == 0 ? 0 : fresh_bytes_ - std::min<uint64_t>(fresh_bytes_, body_bytes);
  ++activity_;
}

Position LogState::end_position() const {
  if (segments.empty()) return {};
  return {segments.back()->number, segments.back()->count, 0};
}

bool LogState::cursor_has_passed(const Position& position) const {
  return cursor_.segment && std::pair(position.segment, position.ordinal) <
                                std::pair(cursor_.segment->number, cursor_.ordinal);
}

bool LogState::restore_fresh(const Position& position, uint32_t body_bytes) {
  Segment* segment = find(position.segment);
  const uint32_t ordinal = position.ordinal;
  if (!segment || ordinal < delivered_in(*segment) || segment->is_gone(ordinal)) return false;
  if (!segment->not_fresh.reset(ordinal)) return false;
  ++fresh_count_;
  fresh_bytes_ += body_bytes;
  urgent_from_ = std::min(urgent_from_, position);
  // The cursor has not passed it, so the delivered mark is right again.
  if (!segment->found_undelivered.test(ordinal))
    put_note(*segment, ordinal, DeliveryNote::delivered);
  return true;
}

Fetch LogState::next_fresh_in(Segment& segment, const Position& from, Fetched& out) {
  if (segment.number < from.segment || segment.all_gone()) return Fetch::none;
  uint32_t ordinal = delivered_in(segment);
  if (segment.number == from.segment) ordinal = std::max(ordinal, from.ordinal);
  for (; ordinal < segment.count; ++ordinal) {
    if (segment.is_gone(ordinal) || segment.not_fresh.test(ordinal)) continue;
    uint32_t offset = 0;
    Located at;
    const Fetch result = find_record(segment, {segment.number, ordinal, 0}, offset, at);
    if (result == Fetch::none) continue;  // the cursor will report it
    if (result == Fetch::ok) fill(segment, ordinal, offset, at, out);
    return result;
  }
  return Fetch::none;
}

Fetch LogState::next_fresh(const Position& from, Fetched& out) {
  for (auto& segment : segments) {
    if (const Fetch result = next_fresh_in(*segment, from, out); result != Fetch::none)
      return result;
  }
  return Fetch::none;
}

Fetch LogState::next_recovered(TtlSearch& search, Fetched& out) {
  auto it = std::lower_bound(segments.begin(), segments.end(), search.from.segment,
                             [](const auto& s, uint32_t n) { return s->number < n; });
  for (; it != segments.end(); ++it) {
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

Fetch MessageLog::next_recovered(TtlSearch& search, Fetched& out) {
  return state_->next_recovered(search, out);
}

bool MessageLog::has_recovered_ttl() const {
  return std::ranges::any_of(state_->segments, &Segment::found_ttl);
}

Position MessageLog::end_position() const { return state_->end_position(); }

bool MessageLog::cursor_has_passed(const Position& position) const {
  return state_->cursor_has_passed(position);
}

bool MessageLog::restore_fresh(const Position& position, uint32_t body_bytes) {
  may_have_urgent_ |= is_urgent(position);
  return state_->restore_fresh(position, body_bytes);
}

bool MessageLog::is_fresh(const Position& position) const { return state_->is_fresh(position); }

Fetch MessageLog::next_fresh(const Position& from, Fetched& out) {
  return state_->next_fresh(from, out);
}

bool MessageLog::take_fresh(const Position& position, uint32_t body_bytes) {
  return state_->take_fresh(position, body_bytes);
}

}  // namespace tarry
