// What an owner needs that takes records in an order of its own, and keeps an index of them.
#include <algorithm>

#include "storage/log/log_state.h"

namespace tarry {

[[gnu::flatten]] RecordState LogReader::state_in(const Segment& segment, uint32_t ordinal) const {
  if (ordinal >= segment.count || segment.is_gone(ordinal) || segment.dying.test(ordinal))
    return RecordState::ended;
  if (segment.held.test(ordinal))
    return segment.halted.test(ordinal) ? RecordState::halted : RecordState::held;
  const bool taken = ordinal < delivered_in(segment) || segment.not_fresh.test(ordinal);
  return taken ? RecordState::out : RecordState::fresh;
}

Fetch LogReader::next_live(Position& from, bool only_out, Fetched& out) {
  const bool in_last = !log_.segments.empty() && log_.segments.back()->number == from.segment;
  auto it = in_last ? log_.segments.end() - 1
                    : std::ranges::lower_bound(log_.segments, from.segment, {}, &Segment::number);
  for (; it != log_.segments.end(); ++it) {
    Segment& segment = **it;
    if (segment.number > from.segment) from = {segment.number, 0, 0};
    const bool any_ahead = !only_out || !segment.not_fresh.empty();
    const uint32_t end = segment.all_gone() ? 0 : any_ahead ? segment.count : delivered_in(segment);
    for (; from.ordinal < end; from = {segment.number, from.ordinal + 1, 0}) {
      const RecordState state = state_in(segment, from.ordinal);
      if (only_out ? state != RecordState::out : state == RecordState::ended) continue;
      uint32_t offset = from.offset;
      LocatedRecord at;
      const bool in_memory =
          ReadWindows::locate_in_chunk(segment, offset, at) && at.head.ordinal == from.ordinal;
      Fetch fetch = in_memory ? Fetch::ok : find_record(segment, from, offset, at);
      const uint32_t behind = fetch == Fetch::ok ? offset + at.head.length : 0;
      if (fetch == Fetch::ok) fill(segment, from.ordinal, offset, at, out);
      // This has it repaired, or gives it up.
      if (fetch == Fetch::none) fetch = read({segment.number, from.ordinal, 0}, out);
      if (fetch == Fetch::ok) from = {segment.number, from.ordinal + 1, behind};
      if (fetch != Fetch::none) return fetch;
    }
  }
  from = std::max(from, log_.end_position());
  return Fetch::none;
}

Fetch LogReader::look_at(Segment& segment, const Position& position, Fetched& out,
                         uint32_t& behind) {
  uint32_t offset = 0;
  LocatedRecord at;
  const Fetch fetch = find_record(segment, position, offset, at);
  if (fetch != Fetch::ok) return fetch;
  fill(segment, position.ordinal, offset, at, out);
  behind = offset + at.head.length;
  return fetch;
}

bool LogReader::jump_to_fresh(const OffsetOf& offset_of) {
  const uint32_t from = cursor_.segment ? cursor_.segment->number : 0;
  for (auto it = std::ranges::lower_bound(log_.segments, from, {}, &Segment::number);
       it != log_.segments.end(); ++it) {
    Segment& segment = **it;
    const Position first{segment.number,
                         segment.not_fresh.find(delivered_in(segment), segment.count, false)};
    if (first.ordinal >= segment.count) continue;
    const uint32_t offset = is_fresh(first) ? offset_of(first) : 0;
    if (offset == 0) break;
    cursor_ = {&segment, first.ordinal, offset, nullptr};
    peeked_bytes_ = 0;
    return true;
  }
  return false;
}

void LogReader::advance_cursor(const OffsetOf& offset_of) {
  if (log_.segments.empty()) return;
  const Position at =
      cursor_.segment ? Position{cursor_.segment->number, cursor_.ordinal} : Position{};
  if (at == log_.end_position() || (cursor_.segment && is_fresh(at))) return;
  if (log_.fresh_count == 0) {
    skip_all();
  } else if (Fetched unused; !offset_of || !jump_to_fresh(offset_of)) {
    peek(unused);
  }
  log_.list_sweep();
  log_.list_lazy();
}

[[gnu::flatten]] RecordState MessageLog::state_of(const Position& position) const {
  const Segment* segment = state_->find(position.segment);
  return segment ? state_->reader.state_in(*segment, position.ordinal) : RecordState::ended;
}
Fetch MessageLog::next_live(Position& from, bool only_out, Fetched& out) {
  return state_->reader.next_live(from, only_out, out);
}
bool MessageLog::cursor_is_at(const Position& position) const {
  return state_->reader.cursor_is_at(position);
}
void MessageLog::prefetch(const Position& position, uint32_t body_bytes) const {
  state_->reader.prefetch(position, body_bytes);
}
void MessageLog::advance_cursor(const OffsetOf& offset_of) {
  state_->reader.advance_cursor(offset_of);
}

std::optional<Position> MessageLog::last_fresh() const {
  for (size_t n = state_->segments.size(); n-- > 0;) {
    const Segment& segment = *state_->segments[n];
    for (uint32_t i = segment.count; i-- > state_->reader.delivered_in(segment);) {
      if (state_->reader.state_in(segment, i) == RecordState::fresh)
        return Position{segment.number, i, 0};
    }
  }
  return std::nullopt;
}

void MessageLog::report_changes_to(std::vector<Run>* changes) { state_->changes = changes; }

}  // namespace tarry
