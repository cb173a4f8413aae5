#include "storage/log/log_context.h"

#include <algorithm>

#include "tarrymq/runtime/log.h"

namespace tarry {

Segment* LogContext::new_segment(uint32_t number, uint64_t incarnation, bool body_files) {
  auto segment = std::make_unique<Segment>();
  segment->log = this;
  segment->number = number;
  segment->takes_body_files = body_files;
  Barrier& barrier = *store().barrier;
  segment->files = std::make_shared<SegmentFiles>(SegmentHome{store().files, barrier.open_files(),
                                                              barrier.journal().index(), place,
                                                              incarnation, number, body_files});
  segment->files->durable = options.durable;
  segments.push_back(std::move(segment));
  return segments.back().get();
}

Segment* LogContext::find(uint32_t number) const {
  if (segments.empty()) return nullptr;
  if (segments.back()->number == number) return segments.back().get();
  const size_t guess = number - segments.front()->number;  // right unless there are gaps
  if (guess < segments.size() && segments[guess]->number == number) return segments[guess].get();
  auto it = std::ranges::lower_bound(segments, number, {}, &Segment::number);
  return it != segments.end() && (*it)->number == number ? it->get() : nullptr;
}

Segment* LogContext::first_stored_from(uint32_t number) const {
  const auto it = std::ranges::lower_bound(segments, number, {}, &Segment::number);
  Segment* kept = window ? window->first_from(number) : nullptr;
  return it == segments.end() || (kept && kept->number < (*it)->number) ? kept : it->get();
}

void LogContext::set_window(uint32_t window_ms) {
  if (!window && window_ms > 0 && options.durable) window = std::make_unique<LogWindow>(*this);
  if (window) window->set_length(window_ms);
}

Position LogContext::end_position() const {
  if (segments.empty()) return {};
  return {segments.back()->number, segments.back()->count, 0};
}

LogBodies& LogContext::make_bodies() {
  if (!bodies) bodies = std::make_unique<LogBodies>(*this);
  return *bodies;
}

uint64_t LogContext::disk_bytes() const {
  uint64_t bytes = bodies ? bodies->disk_bytes() : 0;
  for (const auto& segment : segments) bytes += segment->disk_bytes();
  return bytes + (window ? window->disk_bytes() : 0);
}

uint64_t LogContext::held_bytes() const {
  uint64_t bytes = bodies ? bodies->disk_bytes() : 0;
  for (const auto& segment : segments) {
    if (segment->all_gone()) continue;
    const uint64_t whole = segment->end + segment->events_offset;
    const uint64_t front =
        segment->gone_prefix == 0 ? 0 : whole * segment->gone_prefix / segment->count;
    bytes += whole - std::max(front, segment->hole_bytes);
  }
  return bytes;
}

void LogContext::touch(Segment& segment, bool owes) {
  if (!segment.dirty) {
    segment.dirty = true;
    dirty_segments.push_back(&segment);
  }
  if (owes) list_dirty(true);
}

void LogContext::gone(Segment& segment, OrdinalRun run) {
  segment.mark_gone(run);
  note_change(segment, run);
  if (bodies) [[unlikely]]
    bodies->take_gone(segment, run);
  if (!segment.held.empty()) segment.held.fill(run.first, run.count, false);
  if (!segment.counters.empty()) segment.counters.erase(run);
  segment.forget_texts(run);
}

void LogContext::settle(const Run& run) {
  Segment* segment = find(run.first.segment);
  if (!segment) return;
  uint32_t first = run.first.ordinal;
  if (first >= segment->count) return;
  uint32_t end = first + std::min(run.count, segment->count - first);
  gone(*segment, {first, end - first});
  active = true;
  if (writes_events()) {
    // What was not handed over yet is left to the hand-over, unless it was moved here.
    if (first < segment->handed_ordinal) {
      segment->put_gone_event({first, std::min(end, segment->handed_ordinal) - first});
      touch(*segment, true);
    }
    const auto& origins = segment->unhanded_origins.view();  // in ascending order
    for (auto it = std::lower_bound(origins.begin(), origins.end(), first);
         it != origins.end() && *it < end; ++it) {
      segment->put_gone_event({*it, 1});
      touch(*segment, true);
    }
  }
  bool chunk_done =
      !segment->chunks.empty() && segment->gone_prefix >= segment->chunks.front()->end_ordinal;
  if ((segment->sealed && segment->all_gone()) || (chunk_done && segment->chunks.size() > 1)) {
    list_sweep();
  } else if (!listed_lazy) {
    list_lazy();
  }
}

bool LogContext::put_note(Segment& segment, uint32_t ordinal, DeliveryNote note) {
  if (!writes_events() || !segment.notes.apply(note, ordinal)) return false;
  const bool follows_note =
      segment.last_note_end > 0 && segment.last_note_end == segment.events.size();
  if (!follows_note || !extend_delivery_note(segment.events, ordinal, note)) {
    put_delivery_note(segment.next_event(), ordinal, note);
    segment.last_note_end = segment.events.size();
  }
  touch(segment, false);
  list_dirty(false);
  return true;
}

void LogContext::report_damage(const Segment& segment, uint32_t offset, uint32_t records) {
  damaged += records;
  if (store().replicator) store().replicator->gave_up_records(segment.files->key());
  log_for("storage")->error("{}: segment {:08x} of {} is damaged at byte {}: {} messages skipped",
                            options.label(), segment.number, place.directory(), offset, records);
}

}  // namespace tarry
