// Urgent records stay in their place in the log. A delivery note marks them, so a release that does
// not know the note finds every record, in the order of arrival.
#include <algorithm>

#include "storage/log/log_state.h"

namespace tarry {

void LogState::mark_urgent(const Position& position) {
  put_note(*find(position.segment), position.ordinal, DeliveryNote::urgent);
}

bool LogState::is_urgent(const Position& position) const {
  const Segment* segment = find(position.segment);
  return segment && segment->notes.urgent.test(position.ordinal);
}

uint32_t LogState::equally_urgent(const Run& run) const {
  const Segment* segment = find(run.first.segment);
  if (!segment) return run.count;
  const Bitmap& marks = segment->notes.urgent;
  const uint32_t first = run.first.ordinal;
  return marks.find(first, first + run.count, !marks.test(first)) - first;
}

Fetch LogState::peek_urgent(Fetched& out) {
  auto it = std::ranges::lower_bound(segments, urgent_from_.segment, {}, &Segment::number);
  for (; it != segments.end(); ++it) {
    Segment& segment = **it;
    uint32_t i = delivered_in(segment);
    if (segment.number == urgent_from_.segment) i = std::max(i, urgent_from_.ordinal);
    for (; (i = segment.notes.urgent.find(i, segment.count, true)) < segment.count; ++i) {
      urgent_from_ = {segment.number, i, 0};
      if (!is_fresh(urgent_from_)) continue;
      if (const Fetch fetch = read(urgent_from_, out); fetch != Fetch::none) return fetch;
      hide_from_cursor(segment, i, 0);  // It is damaged, and read() has reported it.
    }
  }
  urgent_from_ = end_position();
  return Fetch::none;
}

void MessageLog::mark_urgent(const Position& position) {
  state_->mark_urgent(position);
  may_have_urgent_ = true;
}

bool MessageLog::is_urgent(const Position& position) const { return state_->is_urgent(position); }

uint32_t MessageLog::equally_urgent(const Run& run) const { return state_->equally_urgent(run); }

Fetch MessageLog::peek_urgent(Fetched& out) {
  const Fetch fetch = state_->peek_urgent(out);
  may_have_urgent_ = fetch != Fetch::none;
  return fetch;
}

}  // namespace tarry
