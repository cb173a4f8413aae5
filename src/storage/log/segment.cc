#include "storage/log/segment.h"

#include <algorithm>
#include <utility>

#include "storage/log/ack_rewrite.h"
#include "storage/log/parked.h"
#include "storage/segment/compaction.h"

namespace tarry {

Segment::Segment() = default;

Segment::~Segment() {
  if (compaction) compaction->abandoned = true;
  if (rewrite) rewrite->cancelled = true;
}

WipeNotes& Segment::make_wipe() {
  if (!wipe) wipe = std::make_unique<WipeNotes>();
  return *wipe;
}

void CounterMap::erase(OrdinalRun run) { map_.get().erase(run.first, run.count); }

uint32_t CounterMap::get(uint32_t ordinal) const {
  return static_cast<uint32_t>(map_.view().find(ordinal).value_or(0));
}

void ErrorPlaces::set(uint32_t ordinal, ErrorPlace place, uint32_t count, uint64_t stride) {
  auto& pages = pages_.get();
  if (place.bytes == 0) stride = 0;
  uint64_t next = place.bytes == 0 ? 0 : place.offset * kLengths + place.bytes;
  for (size_t i = ordinal, end = i + count; i < end; i += kPageRecords - i % kPageRecords) {
    const size_t number = i / kPageRecords, first = i % kPageRecords;
    if (number >= pages.size() || !pages[number]) {
      if (place.bytes == 0) continue;
      if (number >= pages.size()) pages.resize(number + 1);
      pages[number] = std::make_unique<Page>();
      held_bytes_ += sizeof(Page);
    }
    Page& page = *pages[number];
    const auto slots = std::span(page.at).subspan(first, std::min(end - i, kPageRecords - first));
    uint64_t old_bytes = 0;
    for (uint64_t& packed : slots) {
      old_bytes += packed % kLengths;
      page.used -= packed != 0 ? 1 : 0;
      packed = std::exchange(next, next + stride * kLengths);
    }
    text_bytes_ += slots.size() * place.bytes - old_bytes;
    if (place.bytes != 0) page.used += static_cast<uint32_t>(slots.size());
    if (page.used > 0) continue;
    pages[number].reset();
    held_bytes_ -= sizeof(Page);
  }
}

void ErrorPlaces::keep(uint32_t ordinal, std::string text) {
  erase({ordinal, 1});
  held_bytes_ += kKeptTextBytes + text.size();
  texts_.get()[ordinal] = std::move(text);
}

void ErrorPlaces::erase(OrdinalRun run) {
  if (text_bytes_ > 0) set(run.first, {}, run.count);
  for (uint32_t i = 0; i < run.count && !texts_.empty(); ++i) {
    if (const auto node = texts_.get().extract(run.first + i))
      held_bytes_ -= kKeptTextBytes + node.mapped().size();
  }
}

const std::string* ErrorPlaces::text(uint32_t ordinal) const {
  return texts_.contains(ordinal) ? &texts_.view().at(ordinal) : nullptr;
}

void Segment::mark_gone(OrdinalRun run) {
  if (run.first == gone_prefix && gone.empty()) {
    gone_prefix += run.count;
    gone_count += run.count;
    return;
  }
  uint32_t from = std::max(run.first, gone_prefix), to = run.first + run.count;
  if (from >= to) return;
  if (from == gone_prefix) {
    while (from < to) {  // the watermark passes over them: the set need not know
      uint32_t next = gone.find(from, to, true);
      gone_count += next - from;
      from = gone.find(next, to, false);
    }
    gone_prefix = gone.find(to, count, false);
    if (gone_prefix == count) gone.clear();
  } else {
    for (uint32_t i = from; i < to; ++i) gone_count += gone.set(i);
  }
}

void Segment::drop_taken_places() {
  taken.get().drop(gone_prefix, [this](uint32_t ordinal) {
    return gone.test(ordinal) || (failures && failures->waiting.test(ordinal));
  });
}

FailureNotes& Segment::make_failures() {
  if (!failures) failures = std::make_unique<FailureNotes>();
  return *failures;
}

const ErrorPlaces& Segment::attempts() const {
  static const ErrorPlaces none;
  return failures ? failures->attempts : none;
}

void Segment::set_attempts(uint32_t ordinal, ErrorPlace place) {
  make_failures().attempts.set(ordinal, place);
  failures->claim_attempts();
}

void Segment::forget_attempts() {
  if (!failures) return;
  failures->attempts = {};
  failures->counts = {};
  failures->claim_attempts();
}

std::vector<OrdinalRun> Segment::gone_runs(uint32_t from, uint32_t to,
                                           std::span<const uint32_t> spared) const {
  std::vector<OrdinalRun> runs;
  auto add = [&](uint32_t first, uint32_t last) {
    for (uint32_t kept : spared) {
      if (kept < first || kept >= last) continue;
      if (kept > first) runs.push_back({first, kept - first});
      first = kept + 1;
    }
    if (last > first) runs.push_back({first, last - first});
  };
  if (from < gone_prefix) {
    add(from, std::min(to, gone_prefix));
    from = std::min(to, gone_prefix);
  }
  while (!gone.empty() && from < to) {
    from = gone.find(from, to, true);
    uint32_t next = gone.find(from, to, false);
    if (next > from) add(from, next);
    from = next;
  }
  return runs;
}

void Segment::put_gone_event(OrdinalRun run) {
  if (last_gone != SIZE_MAX) {
    std::byte* p = events.data() + last_gone + kEventHeadBytes;
    uint32_t first = load_le<uint32_t>(p), n = load_le<uint32_t>(p + 4);
    if (first + n == run.first) {
      store_le<uint32_t>(p + 4, n + run.count);
      return;
    }
  }
  last_gone = events.size();
  put_gone(events, run);
}

Chunk* Segment::find_chunk(uint32_t offset) const {
  if (chunks.empty() || offset < chunks.front()->start) return nullptr;
  Chunk* chunk = chunks.back();
  if (offset < chunk->start)
    chunk = *(std::ranges::upper_bound(chunks, offset, {}, &Chunk::start) - 1);
  return chunk->data && offset < chunk->start + chunk->used ? chunk : nullptr;
}

void Segment::keep_found_notes() {
  found_undelivered = notes.undelivered;
  found_shown = notes.shown;
  // A record may have been delivered beyond the mark, ahead of others that were not.
  for (uint32_t i = redelivered_below; (i = notes.shown.find(i, count, true)) < count; ++i) {
    if (!notes.undelivered.test(i)) mark_found_delivered(i);
  }
}

void Segment::note_parked(uint32_t ordinal, uint64_t rejected_ms, uint32_t records) {
  waited.fill(ordinal, records, true);
  planned.fill(ordinal, records, rejected_ms == kNeverRejectedMs);
}

void Segment::mark_found_delivered(uint32_t ordinal) {
  while (redelivered_below < ordinal) found_undelivered.set(redelivered_below++);
  redelivered_below = std::max(redelivered_below, ordinal + 1);
  found_undelivered.reset(ordinal);
}

uint32_t Segment::records_with_events() const {
  return std::max(count - gone_count, parked ? parked->count : 0);
}

size_t Segment::memory_bytes() const {
  size_t bytes = sizeof *this + gone.memory_bytes() + held.memory_bytes() +
                 not_fresh.memory_bytes() + counters.memory_bytes() + events.capacity() +
                 errors.memory_bytes() + notes.memory_bytes() + found_undelivered.memory_bytes() +
                 found_shown.memory_bytes() + halted.memory_bytes() + dying.memory_bytes() +
                 waited.memory_bytes() + planned.memory_bytes() + taken.view().memory_bytes();
  if (failures) bytes += failures->memory_bytes();
  if (parked) bytes += sizeof *parked + parked->ordinals.memory_bytes();
  for (const Chunk* chunk : chunks) bytes += sizeof *chunk + (chunk->data ? chunk->capacity : 0);
  return bytes;
}

}  // namespace tarry
