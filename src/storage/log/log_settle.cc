// Changes the states of records, and puts the events that store that into their segments.
#include <algorithm>

#include "storage/log/log_state.h"
#include "storage/log/parked.h"
#include "tarrymq/runtime/error_text.h"

namespace tarry {
namespace {

/// The event that holds `error` at its end was put last. No text: the one before holds on.
void keep_error(const LogContext& log, Segment& segment, uint32_t ordinal, std::string_view error) {
  if (segment.failures) segment.failures->forget_label(ordinal);
  ++segment.revision;
  if (error.empty()) return;
  if (!log.writes_events()) {
    // No file can take the text, and no alarm stops the consumers that send these.
    if (process_memory.reached(MemoryLevel::shedding)) return segment.errors.erase({ordinal, 1});
    return segment.errors.keep(ordinal, std::string(error));
  }
  segment.errors.set(ordinal, {segment.events_offset + segment.events.size() - error.size(),
                               static_cast<uint32_t>(error.size())});
}

/// What is out with consumers or in moves: delivered (or passed over at recovery), neither gone nor
/// held.
std::vector<OrdinalRun> out_runs(const Segment& segment, uint32_t delivered) {
  std::vector<OrdinalRun> runs;
  auto is_out = [&](uint32_t i) {
    return !segment.is_gone(i) && !segment.held.test(i) &&
           (i < delivered || segment.not_fresh.test(i));
  };
  uint32_t end = segment.not_fresh.empty() ? delivered : segment.count;
  for (uint32_t i = segment.gone_prefix; i < end; ++i) {
    if (segment.gone.empty() && segment.held.empty() && i < delivered) {
      runs.push_back({i, delivered - i});  // the usual case: all of them
      i = delivered - 1;
      continue;
    }
    if (!is_out(i)) continue;
    if (!runs.empty() && runs.back().first + runs.back().count == i) {
      ++runs.back().count;
    } else {
      runs.push_back({i, 1});
    }
  }
  return runs;
}

}  // namespace

void MessageLog::settle(const Run& run) { state_->settle(run); }

void MessageLog::take_back(const Position& position, uint32_t count) {
  Segment* segment = state_->find(position.segment);
  if (!segment) return;
  segment->held.fill(position.ordinal, count, false);
  ++segment->revision;
}

void MessageLog::requeue(const Run& run, uint32_t counter, bool counter_raised) {
  Segment* segment = state_->find(run.first.segment);
  if (!segment) return;
  for (uint32_t i = 0; i < run.count; ++i) {
    if (!segment->is_gone(run.first.ordinal + i)) segment->held.set(run.first.ordinal + i);
  }
  state_->note_change(*segment, {run.first.ordinal, run.count});
  if (!counter_raised) return;
  segment->counter_raised({run.first.ordinal, run.count});
  segment->counters.set({run.first.ordinal, run.count}, counter);
  if (!state_->writes_events()) return;
  put_raise(segment->next_event(), {run.first.ordinal, run.count}, counter);
  state_->touch(*segment, true);
}

void MessageLog::park(const Position& position, const ParkEvent& event, uint32_t count) {
  Segment* segment = state_->find(position.segment);
  if (!segment) return;
  const OrdinalRun run{position.ordinal, count};
  const bool gone = run.first < segment->gone_prefix || segment->gone.any(run.first, count);
  const bool was_out = !segment->held.any(run.first, count);
  if (count > 1 && (gone || !was_out)) [[unlikely]] {
    for (uint32_t i = 0; i < count; ++i) park({position.segment, run.first + i, 0}, event);
    return;
  }
  if (gone) return;
  segment->held.fill(run.first, count, true);
  if (was_out) segment->counter_raised(run);
  segment->make_failures().waiting.fill(run.first, count, true);
  segment->failures->forget_label(run.first, count);
  segment->note_parked(run.first, event.rejected_ms, count);
  segment->halted.fill(run.first, count, event.due_ms >= kHaltedMs);
  state_->note_change(*segment, run);
  // From now on the companion's entry carries the counter, or a million parked records would cost
  // memory here.
  if (!segment->counters.empty()) segment->counters.erase(run);
  std::string_view error = event.error;
  std::string shortened;  // A message that is handed in over HTTP may have a text of any length.
  if (error.size() > kErrorTextBytesMax)
    error = shortened = shortened_error(error, kErrorTextBytesMax);
  if (!state_->writes_events()) return keep_error(*state_, *segment, position.ordinal, error);
  AckPark park;
  park.ordinal = position.ordinal;
  park.offset = position.offset;
  park.due_ms = event.due_ms;
  park.rejected_ms = event.rejected_ms;
  park.counter = event.counter;
  park.delay_ms = event.delay_ms;
  park.error = error;
  // Saves recovery a look at the record.
  park.no_ttl = event.no_ttl;
  if (event.published_ms != 0) {
    park.shape_known = true;
    park.published_ms = event.published_ms;
    park.ttl_ms = event.ttl_ms;
    park.body_bytes = event.body_bytes;
  } else if (Chunk* chunk = segment->find_chunk(position.offset)) {
    const std::byte* record = chunk->data + (position.offset - chunk->start);
    RecordHead head = load_head(record);
    park.shape_known = true;
    park.no_ttl = head.ttl_ms == kNoTtl;
    park.published_ms = head.published_ms;
    park.ttl_ms = head.ttl_ms;
    park.body_bytes = body_size(record, head);
  }
  if (event.entry_body_bytes) {
    park.body_counted = true;
    park.body_bytes = *event.entry_body_bytes;
  }
  put_park(segment->next_event(), park);
  repeat_event(segment->events, kParkFixedBytes, count - 1);
  keep_error(*state_, *segment, position.ordinal, error);
  // A park event cancels these notes, but a postponed record keeps its counter.
  segment->notes.admitted.reset(position.ordinal);
  if (segment->notes.shown.reset(position.ordinal))
    state_->put_note(*segment, position.ordinal, DeliveryNote::shown);
  state_->touch(*segment, true);
}

void MessageLog::note_error(const Position& position, std::string_view error) {
  Segment* segment = state_->find(position.segment);
  if (!segment || error.empty() || segment->is_gone(position.ordinal)) return;
  error = error.substr(0, kErrorTextBytesMax);
  if (state_->writes_events()) {
    put_error(segment->next_event(), position.ordinal, error);
    state_->touch(*segment, true);
  }
  keep_error(*state_, *segment, position.ordinal, error);
}

void MessageLog::mark_dying(const Position& position, const DyingEvent& event) {
  Segment* segment = state_->find(position.segment);
  if (!segment || segment->is_gone(position.ordinal)) return;
  segment->dying.set(position.ordinal);
  state_->note_change(*segment, {position.ordinal, 1});
  std::string_view error = event.error.substr(0, kErrorTextBytesMax);
  if (state_->writes_events()) {
    put_dying(segment->next_event(), position.ordinal,
              {event.reason, event.delivery_count, event.died_ms}, error);
    state_->touch(*segment, true);
  }
  keep_error(*state_, *segment, position.ordinal, error);
}

bool MessageLog::live(const Position& position) const {
  Segment* segment = state_->find(position.segment);
  return segment && position.ordinal < segment->count && !segment->is_gone(position.ordinal);
}

void MessageLog::purge() {
  LogState& log = *state_;
  for (const auto& reading : log.readings.pending())
    reading->outdated |= reading->reads_records() || reading->kind == LogReading::Kind::parked;
  for (auto& owned : log.segments) {
    Segment& segment = *owned;
    segment.parked.reset();
    if (segment.all_gone()) continue;
    std::vector<OrdinalRun> spared = out_runs(segment, log.reader.delivered_in(segment));
    uint32_t spared_count = 0;
    Bitmap gone_set;
    uint32_t at = segment.gone_prefix;
    if (!spared.empty()) {
      for (const OrdinalRun& run : spared) {
        for (; at < run.first; ++at) gone_set.set(at);
        at = run.first + run.count;
        spared_count += run.count;
      }
      for (; at < segment.count; ++at) gone_set.set(at);
      segment.gone_prefix = spared.front().first;
    } else {
      segment.gone_prefix = segment.count;
      segment.counters = {};
      segment.errors = {};
      segment.forget_attempts();
    }
    segment.gone = std::move(gone_set);
    segment.gone_count = segment.count - spared_count;
    segment.held.clear();
    ++segment.revision;
    if (log.bodies) log.bodies->take_gone(segment, {0, segment.count});
    if (log.writes_events() && (segment.handed_ordinal > 0 || !segment.unhanded_origins.empty())) {
      put_all_gone(segment.next_event(), segment.count, spared);
      log.touch(segment, true);
    }
  }
  log.reader.skip_all();
  log.writer.defer_removals();
  log.list_sweep();
  log.list_lazy();
}

void MessageLog::close_move(const Origin& origin) {
  if (!has_open_moves()) return;
  const auto position = state_->open_moves.get().take(origin);
  if (!position) return;
  Segment* segment = state_->find(position->segment);
  if (!segment) return;
  --segment->open_moves;
  if (state_->writes_events()) {
    put_move_closed(segment->next_event(), position->ordinal);
    state_->touch(*segment, true);
  }
  if (segment->all_gone()) state_->list_sweep();
}

bool MessageLog::has_open_moves() const { return !state_->open_moves.empty(); }
bool MessageLog::holds_move(const Origin& origin) const {
  return state_->open_moves.contains(origin);
}

}  // namespace tarry
