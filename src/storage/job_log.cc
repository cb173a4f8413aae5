#include "tarrymq/storage/job_log.h"

#include <algorithm>

#include "storage/log/log_state.h"
#include "storage/segment/compaction.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

LogWindow::LogWindow(LogContext& log) : log_(log), timer_([&log] { log.list_lazy(); }) {}

void LogWindow::set_length(uint32_t length_ms) {
  length_ms_ = length_ms;
  read_clock();
  log_.list_lazy();
}

void LogWindow::read_clock() {
  const uint64_t now_ms = log_.shard.shard().now().floor_ms();
  ended_ms_ = length_ms_ == 0 ? UINT64_MAX : now_ms - std::min<uint64_t>(now_ms, length_ms_);
  log_.list_sweep();
}

int64_t LogWindow::segment_life_ms() const {
  constexpr uint32_t kParts = 16, kShortestMs = 1000;
  return std::max(length_ms_ / kParts, kShortestMs);
}

void LogWindow::keep(const Segment& segment) {
  const auto place = std::ranges::lower_bound(kept_, segment.number, {}, &Segment::number);
  Segment& kept = **kept_.insert(place, std::make_unique<Segment>());
  kept.number = segment.number;
  kept.files = segment.files;
  kept.has_files = true;
  kept.count = kept.gone_count = kept.gone_prefix = segment.count;
  kept.end = segment.end;
  kept.published_offset = segment.published_offset;
  kept.events_offset = segment.events_offset;
  kept.compacted_gone = segment.compacted_gone;
  kept.hole_bytes = segment.hole_bytes;
  kept.persistent_ms = segment.persistent_ms;
  kept.notes.lost = segment.notes.lost;
  disk_bytes_ += kept.disk_bytes();
  log_.list_lazy();
}

Segment* LogWindow::first_from(uint32_t number) const {
  const auto it = std::ranges::lower_bound(kept_, number, {}, &Segment::number);
  return it == kept_.end() ? nullptr : it->get();
}

void LogWindow::remove_oldest() {
  log_.shard.remove_files(*kept_.front());
  disk_bytes_ -= kept_.front()->disk_bytes();
  kept_.pop_front();
}

void LogWindow::remove_all() {
  while (!kept_.empty()) remove_oldest();
  timer_.cancel();
}

/// Gives up as much as the disk lacks, and then waits until the free space is measured again.
void LogWindow::make_room() {
  constexpr int64_t kPauseMs = 2000, kPatienceMs = 600'000;
  Barrier& barrier = *log_.store().barrier;
  const SteadyTime now = log_.shard.shard().steady_now();
  if (now < next_room_ || log_.disk_bytes() < 2 * Compaction::kWorthBytes) return;
  const uint64_t wanted = log_.store().options.disk_free_min_bytes;
  const uint64_t lacking =
      wanted - std::min(wanted, barrier.alarm().free_bytes()) + (barrier.out_of_room() ? 1 : 0);
  // A window that would hardly help outlasts a brief alarm, which another program may have caused.
  if (!alarm_since_) alarm_since_ = now;
  if (log_.disk_bytes() < lacking / 8 && now < alarm_since_->plus_ms(kPatienceMs)) return;
  uint64_t freed = 0, messages = 0;
  const auto give_up = [&](const std::unique_ptr<Segment>& segment) {
    // Less than an eighth would not be compacted.
    const uint32_t gone = segment->gone_count;
    if (freed >= lacking || !is_young(*segment) || gone <= segment->count / 8) return;
    messages += gone;
    freed += segment->disk_bytes() * gone / segment->count;
    segment->persistent_ms = 0;
  };
  std::ranges::for_each(kept_, give_up);
  std::ranges::for_each(log_.segments, give_up);
  next_room_ = now.plus_ms(kPauseMs);
  if (messages == 0) return;
  log_for("storage")->warn(
      "{}: the disk is nearly full, so job_window ends early for {} settled messages; a repeated "
      "publish of one of them may be stored again",
      log_.options.label(), messages);
}

bool LogWindow::tick() {
  constexpr size_t kRemovalsPerTick = 16;  // Confirms wait while the barrier removes files.
  read_clock();
  const bool alarm = log_.store().barrier->alarm().on();
  if (!alarm) alarm_since_.reset();
  if (alarm && length_ms_ > 0) make_room();
  for (size_t n = 0; !kept_.empty() && !is_young(*kept_.front()); ++n) {
    if (n == kRemovalsPerTick && !alarm) return true;
    remove_oldest();
  }
  uint64_t oldest_ms = kept_.empty() ? UINT64_MAX : kept_.front()->persistent_ms;
  for (const auto& segment : log_.segments) {
    if (is_young(*segment)) oldest_ms = std::min(oldest_ms, segment->persistent_ms);
  }
  if (oldest_ms == UINT64_MAX) {
    alarm_since_.reset();
    return false;
  }
  Shard& shard = log_.shard.shard();
  const auto wait_ms = static_cast<int64_t>(std::min<uint64_t>(oldest_ms - ended_ms_, UINT32_MAX));
  shard.timers().schedule(timer_, shard.steady_now().plus_ms(wait_ms));
  return alarm;
}

/// The gone record at `from` was never written, has become a hole, or is damaged. So may many more.
Fetch LogReader::pass_missing(Segment& segment, Position& from) {
  const uint32_t next = from.ordinal + 1;
  LookUps::Place whole = first_in_memory(segment, next);
  uint32_t unused = 0;
  if (resolve(segment, next, unused, &whole) == Fetch::pending) return Fetch::pending;
  from.ordinal = segment.gone.find(std::max(next, segment.gone_prefix), whole.ordinal, false);
  from.offset = from.ordinal == whole.ordinal ? whole.offset : 0;
  return Fetch::none;
}

/// Reads the record at `from` and moves on. `none` means that there is nothing to remember.
Fetch LogReader::remember(Segment& segment, Position& from, Fetched& out) {
  Position place = from;
  const bool gone = segment.is_gone(place.ordinal);
  LocatedRecord at;
  const Fetch fetch = find_record(segment, from, place.offset, at);
  if (fetch == Fetch::pending) return fetch;
  if (fetch == Fetch::none) {
    from.offset = 0;
    if (gone && at.bytes && at.head.ordinal == place.ordinal)  // It is a skip record.
      segment.look_ups.get().keep({}, {place.ordinal, place.offset});
    if (gone) return pass_missing(segment, from);
    // This has it repaired, or gives it up.
    return read(from, out) == Fetch::pending ? Fetch::pending : Fetch::none;
  }
  if (gone) {
    out = {decode_record(at.bytes, at.head), place};
    out.record.body = {};
    out.record.persistent |= place.ordinal < segment.notes.kept_below;
  } else {
    fill(segment, place.ordinal, place.offset, at, out);
    // A new leader may have an unconfirmed record without its body. Its repetition is needed then.
    if (at.head.has_body_file() &&
        log_.store().bodies->may_be_missing(static_cast<StoredBody&>(out.record.body.file()))) {
      if (const Fetch checked = read(place, out); checked != Fetch::ok) return checked;
    }
  }
  from = {segment.number, place.ordinal + 1, place.offset + at.head.length};
  const bool refused =
      (at.head.flags & kFlagOrigin) != 0 && decode_origin(at.bytes).queue == QueueId{};
  const bool forgotten = gone && (!out.record.persistent || segment.notes.lost.test(place.ordinal));
  return refused || forgotten ? Fetch::none : Fetch::ok;
}

Fetch LogReader::next_remembered_in(Segment& segment, Position& from, Fetched& out) {
  while (from.ordinal < segment.count) {
    if (segment.is_gone(from.ordinal) && !log_.is_young(segment)) {
      const uint32_t first = std::max(from.ordinal, segment.gone_prefix);
      from = {segment.number, segment.gone.find(first, segment.count, false), 0};
    } else if (const Fetch fetch = remember(segment, from, out); fetch != Fetch::none) {
      return fetch;
    }
  }
  return Fetch::none;
}

void JobLog::set_window(uint32_t window_ms) const { log_.set_window(window_ms); }

Fetch JobLog::next_remembered(Position& from, Fetched& out) const {
  for (Segment* segment = log_.first_stored_from(from.segment); segment != nullptr;
       segment = log_.first_stored_from(from.segment + 1)) {
    if (segment->number > from.segment) from = {segment->number, 0, 0};
    const Fetch fetch = log_.reader.next_remembered_in(*segment, from, out);
    if (fetch != Fetch::none || from.segment == UINT32_MAX) return fetch;
  }
  return Fetch::none;
}

/// Whoever replays an ack log ignores all that follows a record's gone event.
void JobLog::store_end(const Position& position) const {
  Segment* segment = log_.find(position.segment);
  if (!segment || segment->is_gone(position.ordinal)) return;
  segment->make_wipe().ended.set(position.ordinal);
  if (!log_.writes_events()) return;
  segment->put_gone_event({position.ordinal, 1});
  log_.touch(*segment, true);
}

}  // namespace tarry
