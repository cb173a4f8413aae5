#include "storage/log/ack_replay.h"

#include <algorithm>

#include "storage/format/unknown_content.h"
#include "storage/log/segment.h"

namespace tarry {
namespace {

// Only a purge writes an event that is longer than the overlap of two pieces.
constexpr uint64_t kScanPieceBytes = 512 << 10, kScanOverlapBytes = 64 << 10;
constexpr uint64_t kPurgeEventBytesMax = 17 << 20;

/// Returns how many bytes the event that may begin `bytes` needs.
uint64_t bytes_needed_for_event(ByteSpan bytes) {
  const bool is_purge = bytes.size() >= kEventHeadBytes &&
                        load_le<uint32_t>(bytes.data() + 8) == uint32_t{uint8_t(AckKind::all_gone)};
  const uint64_t length = is_purge ? load_le<uint32_t>(bytes.data() + 4) : 0;
  return std::max(kScanOverlapBytes, length <= kPurgeEventBytesMax ? length : 0);
}

/// Returns how far the next event is at least from bytes that are none. Its length is not zero.
size_t distance_to_candidate(ByteSpan bytes) {
  constexpr size_t kLengthEnd = 8;
  const auto other = std::ranges::find_if(bytes, [](std::byte b) { return b != std::byte{0}; });
  return std::max(static_cast<size_t>(other - bytes.begin()), kLengthEnd + 1) - kLengthEnd;
}

void replay_gone(Segment& segment, uint32_t first, uint32_t count) {
  if (first >= segment.count) return;  // Its record was never written.
  const OrdinalRun run{first, std::min(count, segment.count - first)};
  segment.mark_gone(run);
  if (!segment.counters.empty()) segment.counters.erase(run);
  segment.forget_texts(run);
}

}  // namespace

bool AckScan::run(StreamReader& log, uint64_t end, uint32_t seed) {
  for (size_t i = 0; i < log.parts.size(); ++i) {
    const bool last = i + 1 == log.parts.size() || log.parts[i + 1].start >= end;
    const uint64_t part_end = last ? end : log.parts[i + 1].start;
    whole_end = log.parts[i].start;
    if (!run_part(log, part_end, seed)) return false;
    if (last) break;
    if (whole_end < part_end) on_damage(whole_end, part_end);
  }
  return true;
}

bool AckScan::run_part(StreamReader& log, uint64_t end, uint32_t seed) {
  std::vector<std::byte> piece;
  uint64_t piece_end = whole_end;
  AckEvent event;
  for (uint64_t at = whole_end; at < end;) {
    const ByteSpan rest = ByteSpan(piece).last(piece_end - at);
    if (const uint64_t needed = bytes_needed_for_event(rest);
        piece_end < std::min(end, at + needed)) {
      piece_end = std::min(end, at + std::max(needed, kScanPieceBytes));
      piece.resize(piece_end - at);
      if (is_cancelled() || !log.read(piece, at)) return false;
    } else if (decode_event_into(rest, seed, event)) {
      if (at > whole_end) on_damage(whole_end, at);
      on_event(event, at);
      whole_end = at += event.bytes;
    } else if (unknown = unknown_in_event(rest, seed); unknown.empty()) {
      at += distance_to_candidate(rest);
    } else {
      whole_end = at;
      return false;
    }
  }
  return true;
}

void EventPlaces::set(uint32_t ordinal, uint64_t offset) {
  if (ordinal >= at_.size()) at_.resize(size_t{ordinal} + 1);
  at_[ordinal] = offset;
}

void AckReplay::apply(Segment& segment, const AckEvent& event, uint64_t offset) {
  const uint32_t first = event.first;
  const bool lives = first < segment.count && !segment.is_gone(first);
  if (lives && event.error_bytes > 0)
    segment.errors.set(first, {offset + event.error_at, event.error_bytes});
  switch (event.kind) {
    case AckKind::gone:
    case AckKind::all_gone:
      event.for_each_gone(
          [&](uint32_t from, uint32_t count) { replay_gone(segment, from, count); });
      break;
    case AckKind::park:
      if (!lives) break;
      last_park.set(first, offset);
      parked.set(first);
      segment.note_parked(first, event.park.rejected_ms);
      dying.reset(first);
      segment.counter_raised({first, 1});
      if (!segment.counters.empty()) segment.counters.erase({first, 1});
      break;
    case AckKind::dying:
    case AckKind::dying_run:
      for (uint32_t i = first; i < segment.count && i - first < event.count; ++i) {
        if (segment.is_gone(i)) continue;
        last_dying.set(i, offset);
        dying.set(i);
        parked.reset(i);
      }
      break;
    case AckKind::error:
      if (const uint32_t of = first ^ kAttemptsBit; of < segment.count && !segment.is_gone(of))
        segment.set_attempts(of, {offset + event.error_at, event.error_bytes});
      break;
    case AckKind::raise: {
      if (const uint32_t of = first ^ kFailuresBit; of < segment.count)
        segment.make_failures().counts.set({of, std::min(event.count, segment.count - of)},
                                           event.counter);
      if (first >= segment.count) break;
      const OrdinalRun run{first, std::min(event.count, segment.count - first)};
      if (event.note) {
        for (uint32_t i = 0; i < run.count; ++i) segment.notes.apply(*event.note, first + i);
        break;
      }
      for (uint32_t i = 0; i < run.count && !parked.empty(); ++i) parked.reset(first + i);
      segment.counter_raised(run);
      segment.counters.set(run, event.counter);
      break;
    }
    case AckKind::delivered:
      segment.redelivered_below = segment.marked =
          std::max(segment.marked, std::min(first, segment.count));
      break;
    case AckKind::move_closed:
      if (first < segment.count) closed_moves.set(first);
      break;
  }
}

}  // namespace tarry
