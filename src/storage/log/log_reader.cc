#include "storage/log/log_reader.h"

#include <algorithm>
#include <utility>

#include "storage/segment/compaction.h"
#include "tarrymq/runtime/invariant.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

uint32_t LogReader::delivered_in(const Segment& segment) const {
  // At recovery the cursor begins behind what is gone or parked.
  if (!cursor_.segment || segment.number > cursor_.segment->number) return segment.first_ordinal;
  return &segment == cursor_.segment ? cursor_.ordinal : segment.count;
}

bool LogReader::has_passed(const Position& position) const {
  return cursor_.segment && std::pair(position.segment, position.ordinal) <
                                std::pair(cursor_.segment->number, cursor_.ordinal);
}

void LogReader::fill(const Segment& segment, uint32_t ordinal, uint32_t offset,
                     const LocatedRecord& at, Fetched& out) {
  out.record = decode_record(at.bytes, at.head);
  out.position = {segment.number, ordinal, offset};
  if (at.head.has_body_file() || at.copied) [[unlikely]]
    out.record.body = log_.make_bodies().body_of(out.position, at.bytes, at.head);
  if (ordinal < segment.notes.kept_below) [[unlikely]]
    out.record.persistent |= !out.record.body.in_transient_file();
  out.counter = out.record.counter;
  if (!segment.counters.empty()) out.counter = std::max(out.counter, segment.counters.get(ordinal));
  out.redelivered = out.counter > 0 || segment.found_delivered(ordinal);
  out.has_error = !segment.errors.empty() && segment.errors.has(ordinal);
}

Fetch LogReader::peeked(Segment& segment, Fetched& found) {
  peeked_body_ = static_cast<uint32_t>(found.record.body.size());
  Fetch fetch = found.has_error ? errors_.load(segment, found.position.ordinal) : Fetch::ok;
  if (found.record.body.in_file() && fetch == Fetch::ok) [[unlikely]] {
    fetch = log_.bodies->check(found.position);
    if (fetch == Fetch::none) {
      take();
      log_.settle({found.position, 1});
      return peek_slow(found);
    }
  }
  if (fetch != Fetch::ok) [[unlikely]]
    peeked_bytes_ = 0;
  return fetch;
}

Fetch LogReader::peek(Fetched& out) {
  const Chunk* chunk = cursor_.chunk;
  if (!chunk || cursor_.offset - chunk->start >= chunk->used) [[unlikely]]
    return peek_slow(out);
  Segment& segment = *cursor_.segment;
  LocatedRecord at;
  at.bytes = chunk->data + (cursor_.offset - chunk->start);
  at.head = load_head(at.bytes);
  fill(segment, cursor_.ordinal, cursor_.offset, at, out);
  peeked_bytes_ = at.head.length;
  return peeked(segment, out);
}

/// Makes the fresh ones among these records gone, and returns how many there were.
uint32_t LogReader::lose_fresh(Segment& segment, uint32_t first, uint32_t end) {
  uint32_t lost = 0;
  for (uint32_t i = std::max(first, segment.gone_prefix); i < end; ++i) {
    if (segment.is_gone(i) || segment.not_fresh.test(i)) continue;
    log_.gone(segment, {i, 1});
    ++lost;
  }
  log_.fresh_count -= std::min<uint64_t>(log_.fresh_count, lost);
  if (log_.fresh_count == 0) log_.fresh_bytes = 0;
  return lost;
}

/// The cursor came to the end though there should be more: damaged files disagree with each other.
Fetch LogReader::lost_count() {
  ++log_.damaged;
  log_for("storage")->error("{}: {} messages are missing from {}", log_.options.label(),
                            log_.fresh_count, log_.place.directory());
  log_.fresh_count = log_.fresh_bytes = 0;
  return Fetch::none;
}

Fetch LogReader::peek_slow(Fetched& out) {
  peeked_bytes_ = 0;
  while (log_.fresh_count > 0) {
    if (!cursor_.segment) enter(*log_.segments.front());
    Segment& segment = *cursor_.segment;
    if (cursor_.ordinal >= segment.count) {
      auto it = std::ranges::upper_bound(log_.segments, segment.number, {}, &Segment::number);
      if (it == log_.segments.end()) return lost_count();
      enter(**it);
      log_.list_sweep();
      continue;
    }
    LocatedRecord at;
    Fetch result = windows_.locate(segment, cursor_.ordinal, cursor_.offset, Use::at_cursor, at);
    if (result == Fetch::pending) return result;
    if (result == Fetch::none) {
      if (skip_damage() == Fetch::pending) return Fetch::pending;
      continue;
    }
    if (at.head.kind == RecordKind::skip) {
      // What it covers is gone for good, whatever the ack log says, which may be what is damaged.
      lose_fresh(segment, cursor_.ordinal,
                 std::min(cursor_.ordinal + at.head.ttl_ms, segment.count));
      cursor_.ordinal += at.head.ttl_ms;
      cursor_.offset += at.head.header_bytes;
      continue;
    }
    if (segment.not_fresh.test(cursor_.ordinal) ||
        (at.copied && segment.is_gone(cursor_.ordinal))) {
      ++cursor_.ordinal;
      cursor_.offset += at.head.length;
      continue;
    }
    if (segment.not_fresh.empty() && log_.listed_lazy)
      cursor_.chunk = segment.find_chunk(cursor_.offset);
    fill(segment, cursor_.ordinal, cursor_.offset, at, out);
    peeked_bytes_ = at.head.length;
    return peeked(segment, out);
  }
  return Fetch::none;
}

void LogReader::take() {
  TARRY_INVARIANT(peeked_bytes_ != 0);
  TakenPlaces& taken = cursor_.segment->taken.get();
  if (taken.is_full()) [[unlikely]] {
    cursor_.segment->drop_taken_places();
    taken.make_room();
  }
  taken.add({cursor_.ordinal, cursor_.offset});
  ++cursor_.ordinal;
  cursor_.offset += peeked_bytes_;
  --log_.fresh_count;
  log_.fresh_bytes -= std::min<uint64_t>(log_.fresh_bytes, peeked_body_);
  peeked_bytes_ = 0;
  log_.active = true;
  const Chunk* chunk = cursor_.chunk;
  if (!chunk || cursor_.offset - chunk->start >= chunk->used) [[unlikely]] {
    // Next record elsewhere: the chunk may be done with. When the cursor just caught up, that is
    // cheap to find out.
    if (log_.fresh_count > 0) log_.list_sweep();
    log_.list_lazy();
  }
}

void LogReader::skip_all() {
  Segment* last = log_.segments.empty() ? nullptr : log_.segments.back().get();
  cursor_ = last ? LogCursor{last, last->count, last->end, nullptr} : LogCursor{};
  peeked_bytes_ = 0;
  log_.fresh_count = log_.fresh_bytes = 0;
}

void LogReader::leave_segment(size_t index) {
  const auto& segments = log_.segments;
  if (cursor_.segment != segments[index].get()) return;
  TARRY_INVARIANT(index + 1 < segments.size() || log_.fresh_count == 0);
  cursor_ = {};
  if (index + 1 < segments.size()) {
    enter(*segments[index + 1]);
  } else if (index > 0) {
    // What is left was passed long ago (parked or out): it must not be served as fresh again.
    Segment& before = *segments[index - 1];
    cursor_ = {&before, before.count, before.end, nullptr};
  }
}

void LogReader::sweep() {
  windows_.sweep();
  errors_.trim();
}

void LogReader::tick(bool idle) {
  windows_.tick(idle);
  for (const auto& segment : log_.segments) {
    if (segment->taken.empty() || (segment.get() == cursor_.segment && !idle)) continue;
    segment->drop_taken_places();
    segment->taken.empty() ? segment->taken.clear() : segment->taken.get().shrink();
  }
  if (!idle) return;
  cursor_.chunk = nullptr;  // the next take() then asks for a tick, which writes its mark
  errors_.trim(true);
}

// -- Damage

/// Nothing on the disk is whole from this ordinal on. What follows may still be in memory, perhaps
/// in a chunk the beginning of which is written.
LookUps::Place LogReader::first_in_memory(const Segment& segment, uint32_t ordinal) {
  for (const Chunk* chunk : segment.chunks) {
    if (segment.published_offset < segment.end && chunk->first_ordinal >= ordinal && chunk->data)
      return {chunk->first_ordinal, chunk->start};
  }
  return {segment.count, segment.end};
}

/// Looks for the next whole record behind damage.
class LogReader::Search final : public LogReading {
 public:
  Search(LogReader& reader, Kind of_kind, const Segment& in, uint32_t ordinal, uint32_t offset)
      : LogReading(of_kind, in.number, offset, in.published_offset - offset),
        reader_(reader),
        files_(in.files),
        ordinal_(ordinal),
        count_(in.count) {}

  std::string run() override {
    std::vector<std::byte> rest(bytes);
    if (std::string failure = read_records(*files_, start, rest); !failure.empty()) return failure;
    for (size_t at = 1; !found_ && at + kHeadBytes <= rest.size(); ++at) {
      RecordHead head = load_head(rest.data() + at);
      if (head.ordinal <= ordinal_ || head.ordinal >= count_ || !head_makes_sense(head)) continue;
      if (head.kind != RecordKind::footer &&
          check_record(ByteSpan(rest).subspan(at), files_->seed()))
        found_ = {head.ordinal, static_cast<uint32_t>(start + at)};
    }
    return {};
  }

  void finish(LogContext& log, Segment* current) override {
    if (current != nullptr) apply(*current);  // or else whoever waits for it asks again
    log.wake();
  }

 private:
  void apply(Segment& in) {
    // What was written meanwhile has not been looked at, so the reader has to ask again.
    if (!found_ && in.published_offset > start + bytes) return;
    const LookUps::Place next =
        found_.value_or(first_in_memory(in, ordinal_ + (kind == Kind::gap ? 1 : 0)));
    if (kind == Kind::gap) {
      if (in.gaps) (*in.gaps)[static_cast<uint32_t>(start)] = next;
      return;
    }
    // A purge may have taken the cursor elsewhere.
    const LogCursor& cursor = reader_.cursor_;
    const bool there =
        cursor.segment == &in && cursor.ordinal == ordinal_ && cursor.offset == start;
    if (there) reader_.pass_over_damage(in, next.ordinal, next.offset);
  }

  LogReader& reader_;
  const std::shared_ptr<SegmentFiles> files_;
  const uint32_t ordinal_, count_;
  std::optional<LookUps::Place> found_;
};

/// Has a leader's damaged records repaired, from one offset on.
class LogReader::Repair final : public LogReading {
 public:
  Repair(LogReader& reader, const Segment& of, uint32_t offset)
      : LogReading(Kind::repair, of.number, offset),
        reader_(reader),
        files_(of.files),
        work_(reader.log_.store().replicator->repair_records(files_, offset, of.published_offset)) {
  }

  std::string run() override { return work_->run(files_->records().path(start) + " is damaged"); }
  void finish(LogContext& log, Segment* current) override {
    if (std::exchange(work_, nullptr)->is_intact && current != nullptr) reader_.forget(*current);
    log.wake();
  }
  bool finished() const { return !work_; }

 private:
  LogReader& reader_;
  const std::shared_ptr<SegmentFiles> files_;
  std::unique_ptr<DamageRepair> work_;
};

/// The record at the cursor is damaged: goes to the next whole one, which the store's thread looks
/// for.
Fetch LogReader::skip_damage() {
  Segment& segment = *cursor_.segment;
  if (cursor_.offset >= segment.published_offset) {
    const LookUps::Place next = first_in_memory(segment, cursor_.ordinal);
    pass_over_damage(segment, next.ordinal, next.offset);
    return Fetch::ok;
  }
  look_behind_damage(LogReading::Kind::cursor_damage, segment, cursor_.ordinal, cursor_.offset);
  return Fetch::pending;
}

void LogReader::look_behind_damage(LogReading::Kind kind, Segment& segment, uint32_t ordinal,
                                   uint32_t offset) {
  if (log_.readings.has(kind, segment, offset) || awaits_repair(segment, offset)) return;
  log_.readings.start(std::make_shared<Search>(*this, kind, segment, ordinal, offset));
}

void LogReader::pass_over_damage(Segment& segment, uint32_t next, uint32_t next_offset) {
  const uint32_t from = cursor_.ordinal, start = cursor_.offset;
  if (const uint32_t lost = lose_fresh(segment, from, next); lost > 0)
    log_.report_damage(segment, start, lost);  // or else what is damaged had been settled
  cursor_.ordinal = next;
  cursor_.offset = next_offset;
  cursor_.chunk = nullptr;
  log_.list_sweep();
}

/// Returns true while a leader tries to repair the records at this place. It tries each place once.
bool LogReader::awaits_repair(const Segment& segment, uint32_t offset) {
  constexpr size_t kRememberedMax = 64;
  if (!log_.store().replicator || !log_.options.durable || offset < kFileHeaderBytes ||
      offset >= segment.published_offset)
    return false;
  if (segment.compaction && segment.compaction->running) return true;  // Its end wakes the reader.
  auto& repairs = repairs_.get();
  for (const auto& repair : repairs) {
    if (repair->segment == segment.number && repair->start == offset) return !repair->finished();
  }
  if (repairs.size() >= kRememberedMax && repairs.front()->finished())
    repairs.erase(repairs.begin());
  log_.readings.start(repairs.emplace_back(std::make_shared<Repair>(*this, segment, offset)));
  return true;
}

}  // namespace tarry
