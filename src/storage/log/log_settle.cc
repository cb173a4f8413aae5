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

// -- Purging. The work depends on the segments and on runs of records, and not on their number.

namespace {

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

template <class Visit>
void each_run_in(const Bitmap& bits, OrdinalRun within, bool set, Visit visit) {
  const uint32_t end = within.first + within.count;
  for (uint32_t first = within.first; (first = bits.find(first, end, set)) < end;) {
    const uint32_t behind = bits.find(first, end, !set);
    visit(OrdinalRun{first, behind - first});
    first = behind;
  }
}

OrdinalRun ordinals_of(const Segment& segment) {
  return {segment.gone_prefix, segment.count - segment.gone_prefix};
}

/// What a purge leaves of one segment.
struct Survivors {
  std::vector<OrdinalRun> out;
  Bitmap kept;
};

/// Returns the records that a rescue could still keep.
Bitmap rescuable(const Segment& segment, const Survivors& left, bool only_parked) {
  const OrdinalRun all = ordinals_of(segment);
  Bitmap found;
  const auto add = [&found](OrdinalRun run) { found.fill(run.first, run.count, true); };
  const auto remove = [&found](OrdinalRun run) { found.fill(run.first, run.count, false); };
  if (!only_parked) add(all);
  if (only_parked && segment.failures) each_run_in(segment.failures->waiting, all, true, add);
  if (found.empty()) return found;
  each_run_in(segment.gone, all, true, remove);
  each_run_in(left.kept, all, true, remove);
  std::ranges::for_each(left.out, remove);
  return found;
}

/// Keeps the last of `candidates` that fit.
void keep_newest(const Bitmap& candidates, OrdinalRun all, uint64_t bytes_each, PurgeRescue& rescue,
                 Bitmap& kept) {
  uint64_t count = 0;
  each_run_in(candidates, all, true, [&count](OrdinalRun run) { count += run.count; });
  const uint64_t fitting = std::min(count, rescue.room_bytes / bytes_each);
  rescue.room_bytes -= fitting * bytes_each;
  uint64_t skipped = count - fitting;
  each_run_in(candidates, all, true, [&](OrdinalRun run) {
    const auto skip = static_cast<uint32_t>(std::min<uint64_t>(skipped, run.count));
    skipped -= skip;
    kept.fill(run.first + skip, run.count - skip, true);
  });
}

/// The size of a record is taken to be the average of its segment. Those with a body file come
/// after the others there.
void choose_kept(const LogState& log, PurgeRescue& rescue, std::vector<Survivors>& left) {
  for (const bool only_parked : {true, false}) {
    for (size_t i = left.size(); i-- > 0 && rescue.room_bytes > rescue.bytes_per_copy;) {
      const Segment& segment = *log.segments[i];
      if (segment.all_gone()) continue;
      const uint64_t bytes_each = segment.end / segment.count + rescue.bytes_per_copy + 1;
      Bitmap candidates = rescuable(segment, left[i], only_parked);
      auto files = log.bodies ? log.bodies->sizes_in(segment) : LogBodies::Sizes();
      std::erase_if(files, [&](const auto& file) { return !candidates.test(file.first); });
      for (const auto& [ordinal, bytes] : files) candidates.fill(ordinal, 1, false);
      keep_newest(candidates, ordinals_of(segment), bytes_each, rescue, left[i].kept);
      for (auto file = files.rbegin(); file != files.rend(); ++file) {
        if (bytes_each + file->second > rescue.room_bytes) continue;
        rescue.room_bytes -= bytes_each + file->second;
        left[i].kept.fill(file->first, 1, true);
      }
    }
  }
}

void remove_all_but(LogState& log, Segment& segment, const Survivors& left) {
  Bitmap stay = left.kept;
  for (const OrdinalRun& run : left.out) stay.fill(run.first, run.count, true);
  std::vector<OrdinalRun> spared;
  uint32_t spared_count = 0;
  each_run_in(stay, ordinals_of(segment), true, [&](OrdinalRun run) {
    spared.push_back(run);
    spared_count += run.count;
  });
  segment.held.clear();
  ++segment.revision;
  if (!left.kept.empty() && spared_count == segment.count - segment.gone_count) return;

  segment.gone_prefix = spared.empty() ? segment.count : spared.front().first;
  segment.gone_count = segment.count - spared_count;
  segment.gone.clear();
  each_run_in(stay, ordinals_of(segment), false,
              [&segment](OrdinalRun run) { segment.gone.fill(run.first, run.count, true); });
  if (spared.empty()) {
    segment.counters = {};
    segment.errors = {};
    segment.forget_attempts();
  }
  if (log.bodies) log.bodies->take_gone(segment, {0, segment.count});
  if (log.writes_events() && (segment.handed_ordinal > 0 || !segment.unhanded_origins.empty())) {
    put_all_gone(segment.next_event(), segment.count, spared);
    log.touch(segment, true);
  }
}

/// The other records between those that are out are gone by now, so one event covers each gap.
void mark_kept(LogState& log, Segment& segment, const Survivors& left, const PurgeRescue& rescue) {
  each_run_in(left.kept, ordinals_of(segment), true, [&](OrdinalRun run) {
    segment.dying.fill(run.first, run.count, true);
    rescue.keep({{segment.number, run.first, 0}, run.count});
  });
  if (!log.writes_events()) return;
  uint32_t from = 0;
  const auto cover_up_to = [&](uint32_t end) {
    const uint32_t first = left.kept.find(from, end, true);
    if (first < end)
      put_dying_run(segment.next_event(), {first, end - first}, rescue.reason, rescue.died_ms);
  };
  for (const OrdinalRun& run : left.out) {
    cover_up_to(run.first);
    from = run.first + run.count;
  }
  cover_up_to(segment.count);
  log.touch(segment, true);
}

}  // namespace

void MessageLog::purge(PurgeRescue* rescue) {
  LogState& log = *state_;
  for (const auto& reading : log.readings.pending())
    reading->outdated |= reading->reads_records() || reading->kind == LogReading::Kind::parked;
  std::vector<Survivors> left(log.segments.size());
  for (size_t i = 0; i < left.size() && !(rescue && rescue->takes_everything); ++i) {
    const Segment& segment = *log.segments[i];
    if (!segment.all_gone()) left[i].out = out_runs(segment, log.reader.delivered_in(segment));
  }
  if (rescue) choose_kept(log, *rescue, left);
  for (size_t i = 0; i < left.size(); ++i) {
    Segment& segment = *log.segments[i];
    segment.parked.reset();
    if (segment.all_gone()) continue;
    remove_all_but(log, segment, left[i]);
    if (rescue && !left[i].kept.empty()) mark_kept(log, segment, left[i], *rescue);
  }
  log.reader.skip_all();
  log.writer.defer_removals();
  log.list_sweep();
  log.list_lazy();
}

}  // namespace tarry
