// Stores the facts about deliveries that the delivered mark and the counters cannot express
// (docs/reference/guarantees.md). An ordinary first delivery does not come here.
#include "storage/log/log_state.h"

namespace tarry {
namespace {

void write_at_turn_end(LogContext& log) {
  log.urgent = true;
  log.list_dirty(false);
}

}  // namespace

void MessageLog::note_delivery(const Position& position, uint32_t counter, bool promptly,
                               uint32_t count) {
  Segment* segment = state_->find(position.segment);
  if (!segment) return;
  const DeliveryNote note = counter == 0 ? DeliveryNote::delivered : DeliveryNote::shown;
  for (uint32_t i = position.ordinal, end = i + count; i < end; ++i) {
    const bool noted = state_->put_note(*segment, i, note);
    if (noted && promptly) write_at_turn_end(*state_);
    if (counter == 0 && !cursor_has_passed({position.segment, i, 0}))
      state_->put_note(*segment, i, DeliveryNote::shown);
    if (counter > 0 && noted && i + 1 < end) {  // The same note covers the rest.
      extend_delivery_note(segment->events, i + 1, note, end - i - 1);
      return segment->notes.shown.fill(i, end - i, true);
    }
  }
}

void MessageLog::note_no_delivery(const Run& run, uint32_t counter) {
  Segment* segment = state_->find(run.first.segment);
  if (!segment) return;
  for (uint32_t i = run.first.ordinal; i < run.first.ordinal + run.count; ++i) {
    // A delivery from before the restart still counts.
    if (counter == 0 ? segment->found_delivered(i) : segment->found_shown.test(i)) continue;
    const DeliveryNote note = counter == 0 ? DeliveryNote::undelivered : DeliveryNote::not_shown;
    const bool corrects_disk = counter > 0 || i < segment->marked;
    if (state_->put_note(*segment, i, note) && corrects_disk) write_at_turn_end(*state_);
  }
}

/// Such a record is like one that was delivered before a restart, whose notes a peek must not undo.
void MessageLog::note_free_return(const Position& position, uint32_t counter) {
  Segment* segment = state_->find(position.segment);
  if (!segment) return;
  note_delivery(position, counter, false);  // A park event has cancelled the note.
  if (counter > 0) {
    segment->found_shown.set(position.ordinal);
  } else {
    segment->mark_found_delivered(position.ordinal);
    last_noted_segment_ = std::max(last_noted_segment_, position.segment);
  }
}

bool MessageLog::was_delivered(const Position& position) const {
  const Segment* segment = state_->find(position.segment);
  return segment && segment->found_delivered(position.ordinal);
}

bool MessageLog::counter_was_shown(const Position& position) const {
  const Segment* segment = state_->find(position.segment);
  // A transient log has no notes, but it knows its free returns.
  return segment && (segment->notes.shown.test(position.ordinal) ||
                     segment->found_shown.test(position.ordinal));
}

void MessageLog::note_admitted(const Position& position) {
  if (Segment* segment = state_->find(position.segment))
    state_->put_note(*segment, position.ordinal, DeliveryNote::admitted);
}

bool MessageLog::was_admitted(const Position& position) const {
  const Segment* segment = state_->find(position.segment);
  return segment && segment->notes.admitted.test(position.ordinal);
}

/// Urgent records stay in their place in the log, and a delivery note marks them.
void MessageLog::mark_urgent(const Position& position) {
  state_->put_note(*state_->find(position.segment), position.ordinal, DeliveryNote::urgent);
  may_have_urgent_ = true;
}

bool MessageLog::is_urgent(const Position& position) const {
  const Segment* segment = state_->find(position.segment);
  return segment && segment->notes.urgent.test(position.ordinal);
}

}  // namespace tarry
