// Stores the facts about deliveries that the delivered mark and the counters cannot express
// (docs/guarantees.md). An ordinary first delivery does not come here.
#include "storage/log/log_state.h"

namespace tarry {

/// Returns false if nothing has to be written. Nobody waits for a note to become durable.
bool LogState::put_note(Segment& segment, uint32_t ordinal, DeliveryNote note) {
  if (!writes_events() || !segment.notes.apply(note, ordinal)) return false;
  const bool follows_note =
      segment.last_note_end > 0 && segment.last_note_end == segment.events.size();
  if (!follows_note || !extend_delivery_note(segment.events, ordinal, note)) {
    put_delivery_note(segment.events, ordinal, note);
    segment.last_note_end = segment.events.size();
    segment.last_gone = SIZE_MAX;
  }
  touch(segment, false);
  shard_.list_dirty(*this, false);
  return true;
}

void LogState::write_at_turn_end() {
  urgent = true;
  shard_.list_dirty(*this, false);
}

void LogState::note_delivery(const Position& position, uint32_t counter, bool promptly) {
  Segment* segment = find(position.segment);
  if (!segment) return;
  const DeliveryNote note = counter == 0 ? DeliveryNote::delivered : DeliveryNote::shown;
  if (put_note(*segment, position.ordinal, note) && promptly) write_at_turn_end();
  if (counter == 0 && segment->notes.urgent.test(position.ordinal) && !cursor_has_passed(position))
    put_note(*segment, position.ordinal, DeliveryNote::shown);
}

void LogState::note_no_delivery(const Run& run, uint32_t counter) {
  Segment* segment = find(run.first.segment);
  if (!segment) return;
  for (uint32_t i = run.first.ordinal; i < run.first.ordinal + run.count; ++i) {
    // A delivery from before the restart still counts.
    if (counter == 0 ? segment->found_delivered(i) : segment->found_shown.test(i)) continue;
    const DeliveryNote note = counter == 0 ? DeliveryNote::undelivered : DeliveryNote::not_shown;
    const bool corrects_disk = counter > 0 || i < segment->marked;
    if (put_note(*segment, i, note) && corrects_disk) write_at_turn_end();
  }
}

bool LogState::counter_was_shown(const Position& position) const {
  const Segment* segment = find(position.segment);
  return segment && segment->notes.shown.test(position.ordinal);
}

void LogState::note_admitted(const Position& position) {
  if (Segment* segment = find(position.segment))
    put_note(*segment, position.ordinal, DeliveryNote::admitted);
}

bool LogState::was_admitted(const Position& position) const {
  const Segment* segment = find(position.segment);
  return segment && segment->notes.admitted.test(position.ordinal);
}

void MessageLog::note_delivery(const Position& position, uint32_t counter, bool promptly) {
  state_->note_delivery(position, counter, promptly);
}

void MessageLog::note_no_delivery(const Run& run, uint32_t counter) {
  state_->note_no_delivery(run, counter);
}

bool MessageLog::counter_was_shown(const Position& position) const {
  return state_->counter_was_shown(position);
}

void MessageLog::note_admitted(const Position& position) { state_->note_admitted(position); }

bool MessageLog::was_admitted(const Position& position) const {
  return state_->was_admitted(position);
}

}  // namespace tarry
