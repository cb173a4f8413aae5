#include <algorithm>
#include <array>
#include <atomic>

#include "storage/log/log_recovery.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

/// If the source's segment is gone and its number were given again, the next start would drop the
/// new message at that position as moved.
void keep_numbers_above(const Origin& origin, std::atomic<uint32_t>& floor) {
  // The origin has not been verified yet, and no clock gives a number in the upper half.
  if (origin.queue == QueueId{} || origin.segment > UINT32_MAX / 2) return;
  raise_floor(floor, origin.segment + 1);
}

}  // namespace

FileError LogRecovery::read_acks(Opening& opening) {
  OpenedStream& stream = opening.acks;
  Segment& segment = *opening.segment;
  act_on_findings(stream, true, false);
  const uint32_t last_index = stream.files.empty() ? 0 : stream.files.back().index;
  if (stream.parts.empty()) {
    // A torn one may lie there: a part of the next number can't be mixed up with it.
    if (!stream.files.empty())
      segment.files->acks().restore({{last_index}}, kFileHeaderBytes, true);
    return {};
  }
  AckScan scan;
  std::optional<uint64_t> torn_at;
  scan.on_event = [&](const AckEvent& event, uint64_t offset) {
    if (!torn_at) opening.events.apply(segment, event, offset);
  };
  scan.on_damage = [&](uint64_t from, uint64_t to) {
    if (from >= stream.parts.back().start && was_unsynced(segment.number, true, from))
      torn_at = torn_at.value_or(from);
    else
      report_damaged_acks(segment.number, from, to);
  };
  const uint64_t end = stream.end();
  if (!scan.run(stream, end, segment.files->seed())) {
    return stream.error() ? error_of(stream)
                          : refuse(stream.path(scan.whole_end), scan.whole_end, scan.unknown);
  }
  const uint64_t at = std::max(torn_at.value_or(scan.whole_end), stream.parts.back().start);
  const std::string last_path = stream.path();
  if (torn_at) warn_of_tear(last_path, at);
  if (at < end && size_at_stop(last_path)) report_damaged_acks(segment.number, at, end);
  if (at < stream.file_size) {
    // So that a later start does not take it for damage. If it fails, that only says too much.
    repairs.truncate(last_path, at);
  }
  if (at < stream.journal.end()) {
    repairs.in_journal([files = segment.files](Journal& journal) {
      if (!files->dropped()) files->acks().cut_in(journal);
    });
  }
  const bool last_is_torn = stream.parts.back().index != last_index;
  bool cut = at < end || last_is_torn;
  std::vector<LogStream::Part> parts = stream.parts;
  if (last_is_torn) parts.push_back({last_index, at});  // a number that is taken
  segment.files->acks().restore(std::move(parts), at, cut);
  segment.events_offset = at;
  return {};
}

void LogRecovery::report_damaged_acks(uint32_t segment, size_t from, size_t to) {
  ++log_.damaged;
  log_for("storage")->error(
      "{}: the ack log of segment {:08x} of {} is damaged at bytes {} to {}; messages that were "
      "settled or delayed there may be delivered again",
      options_.label(), segment, options_.directory, from, to);
}

/// Counts what is there, from the summary alone if nothing is out of the ordinary, else by the
/// index.
FileError LogRecovery::take_stock(Opening& opening) {
  Segment& segment = *opening.segment;
  const SegmentSummary& summary = opening.summary;
  const AckReplay& events = opening.events;
  bool plain = segment.gone_count == 0 && events.parked.empty() && events.dying.empty() &&
               summary.skipped == 0 && summary.origins == 0 && summary.body_files == 0 &&
               summary.persistent == summary.count;
  if (plain) {
    log_.fresh_count += summary.count;
    log_.fresh_bytes += summary.body_bytes;
    return {};
  }
  if (segment.all_gone() && summary.origins == 0) {
    // The cursor may get here before the segment is removed.
    segment.first_ordinal = segment.count;
    segment.first_offset = segment.end;
    return {};
  }
  if (FileError error = load_index(opening)) return error;
  size_t parked = 0;
  for (uint32_t i = 0; (i = events.parked.find(i, segment.count, true)) < segment.count; ++i)
    parked += !segment.is_gone(i);
  opening.in_batch = options_.in_batch && parked > shard_.store().options().parked_listed_max;
  uint32_t ordinal = 0, offset = kFileHeaderBytes;
  IndexReader index(opening.index);
  bool first_found = false;
  while (auto run = index.next()) {
    if (ordinal + run->count > segment.count) break;
    if (run->skipped) {
      segment.mark_gone({ordinal, run->count});
      ordinal += run->count;
      offset += run->bytes;
      continue;
    }
    take_stock_of_run(opening, *run, ordinal, offset);
    uint32_t fresh = ordinal;
    while (!first_found && fresh < ordinal + run->count &&
           (segment.is_gone(fresh) || segment.held.test(fresh) || segment.not_fresh.test(fresh))) {
      ++fresh;
    }
    if (!first_found && fresh < ordinal + run->count) {
      first_found = true;
      segment.first_ordinal = fresh;
      segment.first_offset = offset + (fresh - ordinal) * run->bytes;
    }
    ordinal += run->count;
    offset += run->count * run->bytes;
  }
  if (!first_found) {
    segment.first_ordinal = segment.count;
    segment.first_offset = segment.end;
  }
  if (opening.batch.count > 0) keep_batch(opening);
  for (uint32_t i = segment.first_ordinal; i < segment.count; ++i) {
    if (segment.is_gone(i) || segment.held.test(i)) segment.not_fresh.set(i);
  }
  return error_of(opening.acks.error() ? opening.acks : opening.records);  // of any read so far
}

void LogRecovery::take_stock_of_run(Opening& opening, const IndexRun& run, uint32_t ordinal,
                                    uint32_t offset) {
  Segment& segment = *opening.segment;
  for (uint32_t i = ordinal; i < ordinal + run.count; ++i, offset += run.bytes) {
    const bool persistent = run.persistent || i < segment.notes.kept_below;
    if (!persistent) {
      segment.mark_gone({i, 1});
      segment.forget_texts({i, 1});
      if (run.body_bytes > 0) continue;
    }
    if (run.origin && !opening.events.closed_moves.test(i)) {
      std::byte head[kHeadBytes + kOriginBytes];
      // A transient record without a header stands for a move that was dropped as a duplicate.
      if (read_at(opening, offset, head) && (persistent || load_head(head).header_bytes == 0)) {
        Origin origin = decode_origin(head);
        origin.sole = load_head(head).hops == 0;
        origin.body_bytes = run.body_bytes;
        Position position{segment.number, i, offset};
        log_.recovered.get().origins.push_back({origin, position});
        log_.open_moves.get().add(origin, position);
        keep_numbers_above(origin, shard_.context().origin_floor);
        ++segment.open_moves;
      }
    }
    if (segment.is_gone(i)) continue;
    if (run.body_file) add_body(opening, {segment.number, i, offset}, run.bytes);
    if (opening.events.dying.test(i)) {
      add_dying(opening, {segment.number, i, offset}, run.body_bytes);
      continue;
    }
    if (opening.events.parked.test(i)) {
      add_parked(opening, run, i, offset);
      continue;
    }
    ++log_.fresh_count;
    log_.fresh_bytes += run.body_bytes;
  }
}

void LogRecovery::add_body(Opening& opening, const Position& position, uint32_t record_bytes) {
  BodyStore& bodies = *shard_.context().bodies;
  const bool inside = uint64_t{position.offset} + record_bytes <= opening.summary.footer_offset;
  std::vector<std::byte> record(inside ? record_bytes : 0);
  if (!opening.records.read(record, position.offset)) return;
  const auto head = check_record(record, opening.segment->files->seed());
  // The damage is reported when the record's turn comes.
  if (!head || head->kind != RecordKind::record || !head->has_body_file())
    return bodies.doubt_references();
  log_.make_bodies().add(position, bodies.open(lasting_body_reference(record.data(), *head)));
}

void LogRecovery::add_dying(Opening& opening, const Position& position, uint32_t body_bytes) {
  std::array<std::byte, kDyingFixedBytes> event{};
  const uint64_t place = opening.events.last_dying.get(position.ordinal);
  if (!opening.acks.read_buffered(event, place, opening.segment->events_offset)) return;
  const AckDying dying = load_dying(event.data());
  if (const auto& see = options_.see_dying)
    see({position, dying.reason, dying.delivery_count, dying.died_ms, body_bytes});
  opening.segment->not_fresh.set(position.ordinal);
  opening.segment->dying.set(position.ordinal);
}

void LogRecovery::add_parked(Opening& opening, const IndexRun& run, uint32_t ordinal,
                             uint32_t offset) {
  Segment& segment = *opening.segment;
  std::array<std::byte, kParkFixedBytes> event{};
  const uint64_t place = opening.events.last_park.get(ordinal);
  if (!opening.acks.read_buffered(event, place, segment.events_offset)) return;
  const AckPark park = load_park(event.data());
  const uint64_t queue_ttl_ms = options_.queue_ttl_ms(segment.number);
  bool needs_head = false;
  RecoveredPark out = park_of(park, {segment.number, ordinal, offset}, run, queue_ttl_ms,
                              [&](uint32_t at, std::span<std::byte> head) {
                                needs_head = true;
                                return read_at(opening, at, head);
                              });
  // It was out, so it may be in an interrupted move, which gets its counter from the log.
  if (segment.notes.shown.test(ordinal)) segment.counters.set({ordinal, 1}, out.counter);
  segment.held.set(ordinal);
  segment.make_failures().waiting.set(ordinal);
  if (out.due_ms >= kHaltedMs) segment.halted.set(ordinal);
  out.admitted = segment.notes.admitted.test(ordinal);
  if (!opening.in_batch) {
    log_.recovered.get().parked.push_back(out);
    return;
  }
  if (!segment.parked) segment.parked = std::make_unique<ParkedKept>();
  ParkedKept& kept = *segment.parked;
  kept.ordinals.set(ordinal);
  kept.needs_heads |= needs_head;
  kept.last_due_ms = std::max(kept.last_due_ms, out.due_ms);
  ParkedBatch& batch = opening.batch;
  const uint64_t ends_ms = out.ends_ms(queue_ttl_ms);
  ++batch.count;
  batch.body_bytes += out.body_bytes;
  batch.first_ms = std::min(batch.first_ms, ends_ms);
  batch.last_ms = std::max(batch.last_ms, ends_ms);
  options_.in_batch(out);
}

void LogRecovery::keep_batch(Opening& opening) {
  Segment& segment = *opening.segment;
  ParkedKept& kept = *segment.parked;
  kept.files = segment.files;
  kept.ack_end = segment.events_offset;
  kept.records_end = segment.end;
  kept.index_bytes = opening.summary.index_bytes;
  if (!opening.index_written) kept.index = std::make_shared<std::vector<std::byte>>(opening.index);
  kept.queue_ttl_ms = options_.queue_ttl_ms(segment.number);
  kept.count = static_cast<uint32_t>(opening.batch.count);
  opening.batch.segment = segment.number;
  opening.batch.ordinals = segment.count;
  log_.recovered.get().batches.push_back(opening.batch);
}

}  // namespace tarry
