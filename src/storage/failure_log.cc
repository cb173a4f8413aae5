#include "tarrymq/storage/failure_log.h"

#include <algorithm>

#include "storage/log/log_state.h"

namespace tarry {

uint32_t SegmentView::number() const { return segment_->number; }
uint32_t SegmentView::begin() const { return segment_->gone_prefix; }
uint32_t SegmentView::end() const { return segment_->count; }
bool SegmentView::may_hold_letters() const { return segment_->may_hold_letters; }
bool SegmentView::may_hold_waiting() const {
  // A requeued record, which has only a history, may wait for a breaker.
  return segment_->failures &&
         (!segment_->failures->waiting.empty() || !segment_->attempts().empty());
}
uint64_t SegmentView::stamp() const { return uint64_t{segment_->revision} << 32 | segment_->count; }

Standing SegmentView::standing(uint32_t ordinal) const {
  switch (log_->reader.state_in(*segment_, ordinal)) {
    case RecordState::fresh:
      return Standing::ready;
    case RecordState::out:
      return Standing::out;
    case RecordState::held:
    case RecordState::halted:
      if (!segment_->failures || !segment_->failures->waiting.test(ordinal)) return Standing::ready;
      return segment_->planned.test(ordinal) ? Standing::planned : Standing::waiting;
    case RecordState::ended:
      break;
  }
  return ordinal >= end() || segment_->is_gone(ordinal) ? Standing::gone : Standing::dying;
}

bool SegmentView::has_error(uint32_t ordinal) const { return segment_->errors.has(ordinal); }
bool SegmentView::has_attempts(uint32_t ordinal) const { return segment_->attempts().has(ordinal); }

Fetch SegmentView::read(const Position& position, Fetched& out, uint32_t& behind) const {
  return log_->reader.look_at(*segment_, position, out, behind);
}

Fetch SegmentView::error(uint32_t ordinal, std::string& out) const {
  return log_->reader.texts().load(*segment_, segment_->errors, ordinal, out);
}

Fetch SegmentView::attempts(uint32_t ordinal, std::string& out) const {
  return log_->reader.texts().load(*segment_, segment_->attempts(), ordinal, out);
}

uint32_t SegmentView::count_alike(uint32_t ordinal, std::string_view attempts,
                                  uint32_t most) const {
  constexpr uint32_t kCountMax = 1024;  // set_attempts() checks the memory once for all of them.
  if (most == 1 || !log_->writes_events()) return 1;
  const uint32_t last =
      segment_->gone.find(ordinal, std::min(ordinal + std::min(most, kCountMax), end()), true);
  const ErrorPlaces& places = segment_->attempts();
  const ErrorPlace first = places.place(ordinal);
  const std::string_view held =
      attempts.empty() ? "" : log_->reader.texts().held_from(*segment_, first).value_or("");
  uint32_t next = ordinal + 1;
  for (; next < last; ++next) {
    const ErrorPlace place = places.place(next);
    const uint64_t at = place.offset - first.offset;
    if (place.bytes != attempts.size() || at > held.size() ||
        held.substr(at, place.bytes) != attempts)
      break;
  }
  return next - ordinal;
}

void SegmentView::set_attempts(uint32_t ordinal, std::string_view attempts, uint32_t count) const {
  FailureNotes& notes = segment_->make_failures();
  notes.attempts_claim.belong_to(log_->options.vhost);
  if (notes.attempts_claim.excessive() && (!log_->writes_events() || !has_attempts(ordinal)))
    return;
  // Small claims are never excessive, but there may be any number of them.
  if (process_memory.attempts.used() / 2 >= process_memory.attempts.size() &&
      notes.attempts_claim.vhost_is_full() && !has_attempts(ordinal))
    return;
  if (!log_->compactor.has_room_for_history(*segment_, !has_attempts(ordinal))) {
    if (!has_attempts(ordinal)) return;
    attempts = "";  // A history without its latest attempt would mislead.
  }
  notes.forget_label(ordinal, count);
  ++segment_->revision;
  if (!log_->writes_events()) {
    notes.attempts.keep(ordinal, std::string(attempts));
    return notes.claim_attempts();
  }
  const size_t at = segment_->events.size();
  put_error(segment_->next_event(), ordinal | kAttemptsBit, attempts);
  const auto bytes = static_cast<uint32_t>(segment_->events.size() - at);
  repeat_event(segment_->events, bytes, count - 1);
  notes.attempts.set(ordinal,
                     {segment_->events_offset + at + kErrorFixedBytes, bytes - kErrorFixedBytes},
                     count, bytes);
  notes.claim_attempts();
  log_->touch(*segment_, false);
  log_->list_dirty(false);
}

uint16_t SegmentView::label(uint32_t ordinal) const {
  const FailureNotes* notes = segment_->failures.get();
  return notes && ordinal < notes->labels.size() ? notes->labels[ordinal] : 0;
}

void SegmentView::set_label(uint32_t ordinal, uint16_t label) const {
  FailureNotes& notes = segment_->make_failures();
  if (ordinal >= notes.labels.size()) {
    // The names of causes need their part of the same pool.
    if (label == 0 || (notes.labels.empty() && process_memory.causes.nearly_full())) return;
    notes.labels.resize(end());
    notes.labels_claim.belong_to(log_->options.vhost);
    notes.labels_claim.set(notes.labels.capacity() * sizeof label);
  }
  notes.labels[ordinal] = label;
}

SegmentTally& SegmentView::tally() const { return segment_->make_failures().tally; }

std::optional<SegmentView> FailureLog::segment_of(const Position& position) const {
  Segment* segment = log_.find(position.segment);
  if (!segment || position.ordinal >= segment->count || segment->is_gone(position.ordinal))
    return std::nullopt;
  return SegmentView(log_, *segment);
}

std::optional<SegmentView> FailureLog::latest_segment(uint32_t number_max) const {
  auto it = std::ranges::upper_bound(log_.segments, number_max, {}, &Segment::number);
  while (it != log_.segments.begin()) {
    if (!(*--it)->all_gone()) return SegmentView(log_, **it);
  }
  return std::nullopt;
}

bool FailureLog::may_hold_letters() const {
  return std::ranges::any_of(log_.segments, &Segment::may_hold_letters);
}

void FailureLog::note_letter() const { log_.segments.back()->may_hold_letters = true; }

uint64_t FailureLog::held_bytes() const { return log_.held_bytes(); }

Fetch FailureLog::published_ms(const Position& position, uint64_t& out) const {
  return log_.reader.published_ms(position, out);
}

Fetch FailureLog::first_fresh_ms(uint64_t& out) const { return log_.reader.first_fresh_ms(out); }

bool FailureLog::has_waited(const Position& position) const {
  const Segment* segment = log_.find(position.segment);
  return segment && segment->waited.test(position.ordinal);
}

bool FailureLog::was_planned(const Position& position) const {
  const Segment* segment = log_.find(position.segment);
  return segment && segment->planned.test(position.ordinal);
}

Position FailureLog::with_offset(Position position) const {
  const Segment* segment = position.offset == 0 ? log_.find(position.segment) : nullptr;
  if (segment != nullptr) position.offset = segment->taken.view().offset_of(position.ordinal);
  return position;
}

uint32_t FailureLog::failures(const Position& position, uint32_t counter) const {
  const Segment* segment = log_.find(position.segment);
  const uint32_t stored =
      segment && segment->failures ? segment->failures->counts.get(position.ordinal) : 0;
  return stored == 0 ? counter : std::min(stored - 1, counter);
}

uint64_t FailureLog::incarnation_of(uint32_t number) const {
  const Segment* segment = log_.first_stored_from(number);
  return segment && segment->number == number ? segment->files->incarnation() : 0;
}

void FailureLog::set_failures(const Run& run, uint32_t failures, uint32_t counter) const {
  Segment* segment = log_.find(run.first.segment);
  if (!segment ||
      (failures == counter && (!segment->failures || segment->failures->counts.empty())))
    return;
  segment->make_failures().counts.set({run.first.ordinal, run.count}, failures + 1);
  if (!log_.writes_events()) return;
  put_raise(segment->next_event(), {run.first.ordinal | kFailuresBit, run.count}, failures + 1);
  log_.touch(*segment, true);
}

void FailureLog::note_due(const Position& position, uint32_t count) const {
  Segment* segment = log_.find(position.segment);
  if (!segment || !segment->failures) return;
  segment->failures->waiting.fill(position.ordinal, count, false);
  ++segment->revision;
}

}  // namespace tarry
