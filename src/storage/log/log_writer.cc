#include "storage/log/log_writer.h"

#include <algorithm>
#include <utility>

#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/random.h"
#include "tarrymq/storage/store_error.h"

namespace tarry {
namespace {

// A segment of which nothing was ever written costs no disk: it may go on longer before its number
// is used up.
constexpr uint32_t kUnwrittenSegmentBytesMax = 64u << 20;
constexpr uint64_t kUnhandedBytesMax = 1u << 20;
// What was written stays in memory for a cursor that is close behind, up to this much a log.
constexpr uint64_t kKeptBytesMax = 1u << 20;
constexpr uint64_t kStreamKeptBytesMax = 8u << 20;
constexpr size_t kLargeRemovalsPerTick = 16;
constexpr uint32_t kLargeSegmentBytes = 1u << 20;

uint64_t random_incarnation() {
  for (;;) {
    const uint64_t value = random_seed();
    if (checksum_seed(value) != 0) return value;
  }
}

/// What is gone already is told in one call before the next thing that is written behind it.
void tell_dead(Segment& segment, Submission& submission) {
  if (!segment.dead.bytes) return;
  BarrierCall& call = submission.add(BarrierCall::Kind::dead, segment.files, segment.dead.offset);
  call.dead_bytes = segment.dead.bytes;
  call.ordinals = segment.dead.ordinals;
  segment.dead = {};
}

bool chunk_dead(const Segment& segment, const Chunk& chunk) {
  if (chunk.end_ordinal <= segment.gone_prefix) return true;
  if (segment.gone.empty()) return false;
  return segment.gone.find(std::max(chunk.first_ordinal, segment.gone_prefix), chunk.end_ordinal,
                           false) == chunk.end_ordinal;
}

}  // namespace

/// The log may be opened again, and would not find the numbers of its removed segments. A power cut
/// can still bring their marks back, which would remove new segments with the same numbers.
LogWriter::~LogWriter() {
  release_all_chunks();
  // A log that has used up its numbers must leave some to the next one.
  raise_floor(log_.store().segment_floor,
              static_cast<uint32_t>(std::min<uint64_t>(next_number_, UINT32_MAX / 2)));
}

/// Segments stay small while consumers keep up, because a segment that is emptied soon leaves the
/// journal without ever getting a file. They grow with a backlog, and with the rate, which keeps
/// their numbers from running out.
uint32_t LogWriter::next_segment_bytes() const {
  constexpr int64_t kShortLifeMs = 125, kLongLifeMs = 1000;
  constexpr size_t kSegmentsWithoutBacklogMax = 2;
  constexpr uint32_t kStep = 4;
  const StoreOptions& sizes = log_.store().options;
  if (log_.options.small_segments) {
    constexpr uint64_t kParts = 16;
    // The files of the largest segments would be kept for reuse.
    const uint64_t part =
        std::min<uint64_t>(log_.held_bytes() / kParts, sizes.segment_bytes_max / 2);
    return std::max(static_cast<uint32_t>(part), sizes.segment_bytes_min);
  }
  const SteadyTime now = log_.shard.shard().steady_now();
  const bool backlog =
      log_.segments.size() > kSegmentsWithoutBacklogMax || log_.segments.back()->gone_count == 0;
  const bool young = log_.is_young(*log_.segments.back());
  if (backlog ||
      now < segment_opened_.plus_ms(young ? log_.window->segment_life_ms() : kShortLifeMs))
    return std::min(segment_bytes_ * kStep, sizes.segment_bytes_max);
  if (now < segment_opened_.plus_ms(kLongLifeMs)) return segment_bytes_;
  return std::max(segment_bytes_ / kStep, sizes.segment_bytes_min);
}

void LogWriter::seal_last() {
  if (log_.segments.empty() || std::exchange(log_.segments.back()->sealed, true)) return;
  log_.touch(*log_.segments.back(), false);
  log_.list_sweep();
}

void LogWriter::continue_from(uint32_t number) {
  seal_last();
  number_from(number);
  raise_floor(log_.store().segment_floor, std::min(number, UINT32_MAX / 2));
}

/// The records are already on their way to the disk, or there. Only a start has to be told. That
/// waits for the bodies, because it would report their absence as damage.
KeepProgress LogWriter::keep_transient() {
  for (const auto& segment : log_.segments) {
    if (segment->transient_end <= segment->notes.kept_below) continue;
    segment->notes.kept_below = segment->transient_end;
    segment->persistent_ms = last_published_ms_;
  }
  if (log_.bodies) {
    if (KeepProgress bodies = log_.bodies->keep_transient(); !bodies.done) return bodies;
  }
  for (const auto& segment : log_.segments) {
    const uint32_t count = std::exchange(segment->transient_end, 0);
    if (count == 0) continue;
    put_delivery_note(segment->next_event(), 0, DeliveryNote::kept, count);
    log_.touch(*segment, true);
  }
  return {.done = true};
}

void LogWriter::seal_by_age() {
  if (log_.segments.empty()) return;
  const Segment& last = *log_.segments.back();
  // Records that stay for long must not each get a segment.
  const bool frees_space = last.all_gone() || (last.gone_count > last.count / 8 &&
                                               last.end >= log_.store().options.segment_bytes_min);
  if (last.sealed || !frees_space || !log_.is_young(last) ||
      log_.shard.shard().steady_now() < segment_opened_.plus_ms(log_.window->segment_life_ms()))
    return;
  seal_last();
  segment_bytes_ = next_segment_bytes();
  log_.list_dirty(false);
}

/// The segment that takes the next record; closes the last one if it is full.
Segment& LogWriter::open_segment(uint32_t bytes, bool body_file) {
  Segment* last = log_.segments.empty() ? nullptr : log_.segments.back().get();
  if (last && !last->sealed) {
    uint64_t end = uint64_t{last->end} + bytes;
    uint32_t limit = last->has_files || log_.options.small_segments ? last->target_bytes
                                                                    : kUnwrittenSegmentBytesMax;
    const bool fits = end <= limit || last->count == 0;
    if (fits && (!body_file || last->takes_body_files)) return *last;
    seal_last();
    segment_bytes_ = next_segment_bytes();
  }
  if (log_.stream_segment_bytes != 0) segment_bytes_ = log_.stream_segment_bytes;
  segment_opened_ = log_.shard.shard().steady_now();
  number_from(log_.store().origin_floor.load());
  Segment* segment =
      log_.new_segment(static_cast<uint32_t>(next_number_++), random_incarnation(), body_file);
  // A stream closes its segments itself.
  segment->target_bytes = log_.stream_segment_bytes ? kUnwrittenSegmentBytesMax : segment_bytes_;
  // Where nobody waits for fdatasync, there is nothing to be had from it.
  if (log_.options.durable && log_.store().options.durability == Durability::fsync &&
      segment_bytes_ == log_.store().options.segment_bytes_max)
    segment->files->records().use_pool(log_.store().pool);
  return *segment;
}

Chunk& LogWriter::chunk_for(Segment& segment, uint32_t bytes) {
  Chunk* chunk = log_.shard.new_chunk(std::max(chunk_bytes_, bytes));
  chunk_bytes_ = std::min(chunk_bytes_ * 2, log_.shard.chunk_bytes_max());
  log_.list_lazy();
  chunk->segment = &segment;
  chunk->start = segment.end;
  chunk->first_ordinal = chunk->end_ordinal = segment.count;
  segment.chunks.push_back(chunk);
  return *chunk;
}

Result<Position> LogWriter::append(const RecordParts& parts) {
  if (log_.options.durable && log_.store().barrier->alarm().refuses_appends()) [[unlikely]] {
    return make_error_code(StoreError::disk_full);
  }
  uint32_t bytes = record_bytes(parts);
  if (bytes == 0) return boost::system::errc::make_error_code(boost::system::errc::message_size);
  Segment* segment = log_.segments.empty() ? nullptr : log_.segments.back().get();
  if (!segment || segment->sealed || segment->target_bytes < segment->end + uint64_t{bytes} ||
      parts.body.in_file()) [[unlikely]] {
    if (next_number_ >= UINT32_MAX) {
      if (std::exchange(next_number_, UINT64_MAX) != UINT64_MAX) {
        log_for("storage")->error(
            "{} has used up its segment numbers and refuses new messages; declare it anew, or "
            "restart the broker once it is empty",
            log_.options.label());
      }
      return make_error_code(StoreError::disk_full);
    }
    segment = &open_segment(bytes, parts.body.in_file());
    if (parts.body.in_file())
      log_.make_bodies().add({segment->number, segment->count},
                             static_cast<StoredBody&>(parts.body.file()).shared());
  }
  Chunk* chunk = segment->chunks.empty() ? nullptr : segment->chunks.back();
  if (!chunk || !chunk->data || chunk->start + chunk->used != segment->end ||
      chunk->capacity - chunk->used < bytes) [[unlikely]] {
    chunk = &chunk_for(*segment, bytes);
  }
  publish_from(parts.published_ms);
  Position position{segment->number, segment->count, segment->end};
  encode_record(chunk->data + chunk->used, parts, position.ordinal, last_published_ms_, bytes);
  chunk->used += bytes;
  chunk->end_ordinal = ++segment->count;
  segment->end += bytes;
  ++log_.fresh_count;
  log_.fresh_bytes += parts.body.size();
  unhanded_bytes_ += bytes;
  segment->may_hold_letters |= parts.hops > 0;
  if (parts.origin) [[unlikely]] {
    ++segment->open_moves;
    segment->unhanded_origins.get().push_back(position.ordinal);
    log_.open_moves.get().add(*parts.origin, position);
  }
  if (!segment->dirty) log_.touch(*segment, false);
  if (log_.options.durable) {
    log_.urgent |= unhanded_bytes_ >= kUnhandedBytesMax;
    if (parts.persistent) {
      segment->persistent_ms = last_published_ms_;
    } else {
      segment->transient_end = segment->count;
    }
    if (parts.persistent || log_.urgent) {
      log_.list_dirty(parts.persistent);
    } else {
      log_.shard.list_spillable(log_);
    }
  } else {
    log_.shard.list_spillable(log_);
  }
  return position;
}

void LogWriter::hand_over_records(Segment& segment, Submission& submission) {
  for (size_t i = 0; i < segment.chunks.size() && segment.handed_ordinal < segment.count; ++i) {
    Chunk& chunk = *segment.chunks[i];
    if (chunk.end_ordinal <= segment.handed_ordinal) continue;
    uint32_t from = segment.handed_offset, bytes = chunk.start + chunk.used - from;
    uint32_t first = segment.handed_ordinal, count = chunk.end_ordinal - first;
    // Only a start needs the origins of gone records, and it does not read a transient log.
    const std::span<const uint32_t> origins = segment.unhanded_origins.view();
    std::vector<OrdinalRun> dead = segment.gone_runs(
        first, chunk.end_ordinal, origins.first(log_.options.durable ? origins.size() : 0));
    if (chunk.data && log_.is_young(segment)) {
      for (const OrdinalRun& run : std::exchange(dead, {})) segment.put_gone_event(run);
    }
    if (!chunk.data || (dead.size() == 1 && dead[0].count == count)) {
      note_dead(segment, chunk);
      log_.list_sweep();
      continue;
    }
    tell_dead(segment, submission);
    segment.handed_offset += bytes;
    segment.handed_ordinal += count;
    unhanded_bytes_ -= bytes;
    BarrierCall& call = submission.add(BarrierCall::Kind::records, segment.files, from);
    call.bytes = {chunk.data + (from - chunk.start), bytes};
    call.elided = std::move(dead);
    call.chunk = &chunk;
    ++chunk.barrier_refs;
    log_.store().unsynced_bytes.fetch_add(bytes, std::memory_order_relaxed);
    segment.has_files = true;
  }
  segment.unhanded_origins.clear();
}

/// Says how far the cursor is, if something below is still out, so that a restart marks it as
/// redelivered.
void LogWriter::put_mark(Segment& segment) {
  uint32_t delivered = std::min(reader_.delivered_in(segment), segment.handed_ordinal);
  if (delivered <= segment.marked || segment.gone_prefix >= delivered || segment.all_gone()) return;
  segment.marked = delivered;
  put_delivered(segment.next_event(), delivered);
}

bool LogWriter::hand_over_segment(Segment& segment, Submission& submission) {
  segment.dirty = false;
  segment.last_note_end = 0;
  hand_over_records(segment, submission);
  if (segment.done_with()) {
    log_.list_sweep();
    if (!stays_on_disk(segment)) return false;  // its files go; there is nothing to add to them
  }
  if (!segment.has_files) {
    segment.take_events();  // about records that were never written
    if (!log_.writes_events()) return false;
    segment.errors = {};
    segment.forget_attempts();
    return false;
  }
  if (log_.writes_events()) put_mark(segment);
  if (!segment.events.empty()) {
    BarrierCall& call = submission.add(BarrierCall::Kind::events, segment.files);
    call.events_offset = segment.events_offset;
    segment.events_offset += segment.events.size();
    compactor_.events_handed_over(segment);
    call.events = std::make_shared<std::vector<std::byte>>(segment.take_events());
  }
  if (segment.sealed && !segment.seal_handed) {
    tell_dead(segment, submission);
    submission.add(BarrierCall::Kind::seal, segment.files, segment.end);
    segment.seal_handed = true;
  }
  return true;
}

bool LogWriter::hand_over(Submission& submission) {
  log_.urgent = false;
  std::vector<Segment*> batch;
  batch.swap(log_.dirty_segments);
  bool any = false;
  for (Segment* segment : batch) any |= hand_over_segment(*segment, submission);
  batch.clear();
  if (log_.dirty_segments.empty())
    batch.swap(log_.dirty_segments);  // keeps the memory for the next time
  return any && log_.options.durable;
}

void LogWriter::free_chunk(Segment& segment, size_t index) {
  Chunk* chunk = segment.chunks[index];
  reader_.leave_chunk(*chunk);
  segment.chunks.erase(segment.chunks.begin() + static_cast<ptrdiff_t>(index));
  log_.shard.drop_chunk(chunk);
}

/// Confirms wait while the barrier removes files, so the segments of a long queue go a few at a
/// time after a purge. Their ack logs say meanwhile that the records are gone.
void LogWriter::defer_removals() {
  if (log_.store().barrier->alarm().on()) return;
  size_t removals = 0;
  for (auto& segment : log_.segments) {
    // Only a dirty segment is sure to hand its events over.
    if (!segment->done_with() || !segment->has_files || segment->end < kLargeSegmentBytes ||
        (log_.writes_events() && !segment->dirty))
      continue;
    segment->removal_deferred = ++removals > kLargeRemovalsPerTick;
  }
}

bool LogWriter::release_removals() {
  size_t left = log_.store().barrier->alarm().on() ? log_.segments.size() : kLargeRemovalsPerTick;
  for (auto& segment : log_.segments) {
    if (!segment->removal_deferred) continue;
    if (left-- == 0) return true;
    segment->removal_deferred = false;
  }
  return false;
}

/// A dead chunk whose turn to be handed over it is needs no place any longer. False: earlier ones
/// come first.
bool LogWriter::note_dead(Segment& segment, Chunk& chunk) {
  uint32_t end = chunk.start + chunk.used;
  if (segment.handed_offset < chunk.start || segment.handed_offset >= end) return false;
  uint32_t bytes = end - segment.handed_offset, count = chunk.end_ordinal - segment.handed_ordinal;
  if (!segment.dead.bytes) segment.dead = {segment.handed_offset, 0, {segment.handed_ordinal, 0}};
  segment.dead.bytes += bytes;
  segment.dead.ordinals.count += count;
  segment.handed_offset += bytes;
  segment.handed_ordinal += count;
  unhanded_bytes_ -= bytes;
  chunk.published = chunk.used;
  return true;
}

bool LogWriter::stays_on_disk(const Segment& segment) const {
  return log_.is_young(segment) && (segment.has_files || segment.handed_ordinal < segment.count);
}

/// Asks for what is missing. Another sweep follows when that is done.
bool LogWriter::is_all_written(Segment& segment) {
  if (!segment.seal_handed || !segment.events.empty()) {
    log_.touch(segment, true);
    return false;
  }
  return !segment.compaction && !segment.rewrite &&
         std::ranges::none_of(segment.chunks, [](const Chunk* c) { return c->barrier_refs > 0; });
}

/// Frees what is no longer needed in memory; returns true if the whole segment is done with.
/// `kept`: bytes that are kept for the cursor in the segments before it, and with this one.
bool LogWriter::sweep_segment(Segment& segment, uint64_t& kept) {
  if (segment.done_with() && (!stays_on_disk(segment) || is_all_written(segment))) return true;
  uint32_t delivered = reader_.delivered_in(segment);
  bool open = &segment == log_.segments.back().get() && !segment.sealed;
  for (size_t i = 0; i < segment.chunks.size();) {
    Chunk& chunk = *segment.chunks[i];
    bool tail = open && i + 1 == segment.chunks.size();
    bool written = chunk.published == chunk.used && chunk.barrier_refs == 0;
    bool behind = chunk.end_ordinal <= delivered;
    if (!chunk.data) {
      if (written)
        free_chunk(segment, i);
      else
        ++i;
      continue;
    }
    // Nothing is appended to a full chunk, and an idle log needs none.
    if (written && (!tail || !log_.listed_lazy || chunk.used == chunk.capacity)) {
      if (!behind) kept += chunk.capacity;
      if (behind || kept > kKeptBytesMax || log_.shard.memory_short()) {
        free_chunk(segment, i);
        continue;
      }
    } else if (!tail && chunk.barrier_refs == 0 && chunk_dead(segment, chunk) &&
               segment.unhanded_origins.empty() && !log_.is_young(segment)) {
      reader_.leave_chunk(chunk);
      // The barrier is told of the range when what follows is written.
      log_.shard.free_chunk_data(chunk);
      if (note_dead(segment, chunk)) continue;
    }
    ++i;
  }
  return false;
}

/// Most readers of a stream are near its end, so it frees its oldest chunks first. Returns the size
/// of the written chunks that stay.
uint64_t LogWriter::keep_newest_chunks() {
  const auto is_written = [](const Chunk* c) {
    return c->published == c->used && !c->barrier_refs;
  };
  const auto first = std::ranges::lower_bound(log_.segments, chunks_from_, {}, &Segment::number);
  uint64_t kept = 0;
  for (auto it = first; it != log_.segments.end(); ++it) {
    for (const Chunk* chunk : (*it)->chunks) kept += is_written(chunk) ? chunk->capacity : 0;
  }
  // Queues need the rest of the memory for what they never have to write.
  const StoreContext& store = log_.store();
  const auto may_keep = [&] {
    return log_.listed_lazy && kept <= kStreamKeptBytesMax && !log_.shard.memory_short() &&
           store.tail_bytes.load(std::memory_order_relaxed) < store.options.tail_memory_bytes / 2;
  };
  for (auto it = first; it != log_.segments.end(); ++it) {
    Segment& segment = **it;
    chunks_from_ = segment.number;
    while (!segment.chunks.empty()) {
      const bool grows = !segment.sealed && segment.chunks.size() == 1 && log_.listed_lazy;
      if (grows || !is_written(segment.chunks.front()) || may_keep()) return kept;
      kept -= segment.chunks.front()->capacity;
      free_chunk(segment, 0);
    }
  }
  return kept;
}

void LogWriter::sweep() {
  const bool is_stream = log_.stream_segment_bytes != 0;
  uint64_t kept = is_stream ? keep_newest_chunks() : 0;
  for (size_t i = 0; i < log_.segments.size();) {
    Segment& segment = *log_.segments[i];
    // A stream may have thousands of segments, and only its oldest ones leave.
    if (is_stream && (!segment.all_gone() || i + 1 == log_.segments.size())) break;
    if (!sweep_segment(segment, kept)) {
      ++i;
      continue;
    }
    reader_.leave_segment(i);
    if (segment.handed_offset < segment.end) unhanded_bytes_ -= segment.end - segment.handed_offset;
    stays_on_disk(segment) ? log_.window->keep(segment) : log_.shard.remove_files(segment);
    while (!segment.chunks.empty()) free_chunk(segment, segment.chunks.size() - 1);
    std::erase(log_.dirty_segments, &segment);
    log_.segments.erase(log_.segments.begin() + static_cast<ptrdiff_t>(i));
  }
  if (log_.bodies) log_.bodies->sweep();
  if (kept > 0 && !log_.shard.memory_short()) log_.shard.list_spillable(log_);
}

bool LogWriter::rest() {
  chunk_bytes_ = ChunkPool::kSmallest;
  if (log_.dirty_segments.empty()) log_.dirty_segments = std::vector<Segment*>();
  if (log_.segments.empty()) return false;
  Segment& last = *log_.segments.back();
  // An empty queue at rest keeps neither file nor memory.
  if (!last.sealed && last.count > 0 && last.all_gone() && last.open_moves == 0 && !last.parked &&
      !log_.is_young(last)) {
    last.sealed = true;
    segment_bytes_ = log_.store().options.segment_bytes_min;
  }
  if (last.chunks.empty()) return false;
  const Chunk& tail = *last.chunks.back();
  if (tail.barrier_refs > 0) return true;
  if (tail.published == tail.used) free_chunk(last, last.chunks.size() - 1);
  if (last.chunks.empty()) last.chunks = std::vector<Chunk*>();
  return false;
}

void LogWriter::release_all_chunks() {
  for (auto& segment : log_.segments) {
    while (!segment->chunks.empty()) free_chunk(*segment, segment->chunks.size() - 1);
  }
}

void LogWriter::destroy() {
  for (auto& segment : log_.segments) log_.shard.remove_files(*segment);
  log_.shard.send_removals();
  release_all_chunks();
  log_.dirty_segments.clear();
  log_.segments.clear();
  unhanded_bytes_ = 0;
}

}  // namespace tarry
