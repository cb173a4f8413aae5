#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <memory>
#include <span>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "storage/commit/chunk.h"
#include "storage/format/ack_events.h"
#include "storage/format/bitmap.h"
#include "storage/format/delivery_notes.h"
#include "storage/segment/look_ups.h"
#include "storage/segment/segment_files.h"
#include "storage/segment/taken_places.h"
#include "tarrymq/runtime/lazy_container.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/runtime/sparse_map.h"
#include "tarrymq/storage/failure_log.h"

namespace tarry {

class AckRewrite;
class Compaction;
class LogContext;
struct ParkedKept;

/// The raised counters of records.
class CounterMap {
 public:
  void set(OrdinalRun run, uint32_t counter) { map_.get().set(run.first, counter, run.count); }
  void erase(OrdinalRun run);
  uint32_t get(uint32_t ordinal) const;  // 0 if none
  bool empty() const { return map_.empty(); }
  size_t memory_bytes() const { return empty() ? 0 : map_.view().memory_bytes(); }

 private:
  LazyContainer<SparseMap> map_;
};

/// Where a text begins in the ack log. Its length is also in the 4 bytes before it.
struct ErrorPlace {
  uint64_t offset = 0;
  uint32_t bytes = 0;  // 0 if there is no text
};

/// Knows one text for each record. A million may wait with one, so it holds only their places in
/// the ack log, in 8 bytes each. Logs without ack events keep the texts themselves.
class ErrorPlaces {
 public:
  /// The texts of `count` neighbours are equally long, and begin `stride` bytes apart.
  void set(uint32_t ordinal, ErrorPlace place, uint32_t count = 1, uint64_t stride = 0);
  void keep(uint32_t ordinal, std::string text);
  void erase(OrdinalRun run);
  bool empty() const { return text_bytes_ == 0 && texts_.empty(); }
  bool has(uint32_t ordinal) const {
    return place(ordinal).bytes != 0 || (!texts_.empty() && texts_.contains(ordinal));
  }
  [[gnu::always_inline]] ErrorPlace place(uint32_t ordinal) const {
    const size_t page = ordinal / kPageRecords;
    const Page* found = page < pages_.size() ? pages_.view()[page].get() : nullptr;
    const uint64_t packed = found != nullptr ? found->at[ordinal % kPageRecords] : 0;
    return {packed / kLengths, static_cast<uint32_t>(packed % kLengths)};
  }
  /// Returns the sum of the lengths of the texts in the ack log.
  uint64_t text_bytes() const { return text_bytes_; }
  const std::string* text(uint32_t ordinal) const;
  size_t memory_bytes() const { return pages_.view().capacity() * sizeof(void*) + held_bytes_; }

 private:
  static constexpr uint64_t kLengths = 2 * kErrorTextBytesMax;
  static constexpr size_t kPageRecords = 64, kKeptTextBytes = 96;
  struct Page {
    std::array<uint64_t, kPageRecords> at{};  // offset * kLengths + bytes
    uint32_t used = 0;
  };

  LazyContainer<std::vector<std::unique_ptr<Page>>> pages_;  // null where no record has a text
  uint64_t text_bytes_ = 0, held_bytes_ = 0;
  LazyContainer<std::unordered_map<uint32_t, std::string>> texts_;
};

/// What a segment keeps in memory about its records that have failed. FailureLog and SegmentView
/// describe these.
struct FailureNotes {
  Bitmap waiting;  // A bit counts only while its record is held.
  ErrorPlaces attempts;
  CounterMap counts;             // one more than FailureLog::failures(), where that was set
  std::vector<uint16_t> labels;  // by ordinal
  SegmentTally tally;
  VhostClaim attempts_claim{process_memory.attempts}, labels_claim{process_memory.causes};

  void claim_attempts() { attempts_claim.set_whole_kib(attempts.memory_bytes()); }
  void forget_label(uint32_t ordinal, uint32_t count = 1) {
    for (; count > 0 && ordinal < labels.size(); --count) labels[ordinal++] = 0;
  }
  size_t memory_bytes() const {
    return sizeof *this + waiting.memory_bytes() + attempts.memory_bytes() + counts.memory_bytes() +
           labels.capacity() * sizeof labels[0];
  }
};

/// What a wipe has to know about a segment (WIPE.md).
struct WipeNotes {
  uint32_t gone_count = 0;  // So many records are wiped.
  Bitmap ended;             // Their end was stored while they were out.
};

/// A segment as its shard knows it: what was appended, handed over, delivered and settled. Bitmaps
/// are made only when something happens out of order.
struct Segment {
  Segment();
  ~Segment();  // a compaction that is under way comes back to nobody

  LogContext* log = nullptr;
  uint32_t number = 0;
  uint32_t target_bytes = 0;
  std::shared_ptr<SegmentFiles> files;
  uint64_t persistent_ms = 0;  // No persistent record was published later. 0: no window keeps it.

  // Appended so far; handed over to the barrier; on disk. What is below published_offset never
  // changes, so that a window that was read from there may be kept.
  uint32_t end = kFileHeaderBytes, count = 0;
  uint32_t handed_offset = kFileHeaderBytes, handed_ordinal = 0;
  uint32_t published_offset = kFileHeaderBytes;
  std::vector<Chunk*> chunks;  // ascending; the last one may grow
  struct {
    uint32_t offset = 0, bytes = 0;
    OrdinalRun ordinals;
  } dead;               // handed over as gone, but the barrier was not told yet
  bool sealed = false;  // nothing is appended any more
  bool seal_handed = false;
  bool takes_body_files = false;  // its header has the version that allows them
  bool has_files = false;      // the barrier was told to write something
  bool removal_deferred = false;  // it was purged, and waits for its turn to be removed
  bool dirty = false;             // in the log's list of segments to hand over
  bool found_ttl = false;         // it was recovered, and some record may have its own time to live
  bool may_hold_letters = false;  // Some record may have come here as a dead letter.
  uint32_t transient_end = 0;     // behind the last transient record that no note keeps yet
  uint32_t first_ordinal = 0;  // where a cursor that comes in begins
  uint32_t first_offset = kFileHeaderBytes;
  LazyContainer<LookUps> look_ups;
  LazyContainer<TakenPlaces> taken;
  /// Where records are not whole, by offset, and where the next whole one is. Asked for only by who
  /// comes by there.
  std::unique_ptr<std::map<uint32_t, LookUps::Place>> gaps;

  // States of records. gone: below the watermark, or in the set.
  uint32_t gone_prefix = 0, gone_count = 0;
  Bitmap gone;
  Bitmap held;                         // waiting or parked
  Bitmap halted, dying;                // A bit stays when its record is gone.
  Bitmap waited, planned;              // Likewise; see FailureLog::has_waited().
  std::unique_ptr<ParkedKept> parked;  // what recovery found so and did not list
  Bitmap not_fresh;     // at recovery: gone or parked, so that the cursor passes them over
  uint32_t marked = 0;  // the delivered-up-to mark on disk
  uint32_t redelivered_below = 0;  // see found_delivered()
  DeliveryNotes notes;
  Bitmap found_undelivered, found_shown;  // as the notes were at recovery
  CounterMap counters;
  ErrorPlaces errors;
  std::unique_ptr<FailureNotes> failures;  // null until one is needed
  uint32_t revision = 0;                   // changes with the state of any record

  // Space given back of what is gone.
  uint32_t compacted_gone = 0;             // how many were gone the last time
  std::shared_ptr<Compaction> compaction;  // under way
  uint64_t hole_bytes = 0;
  std::unique_ptr<WipeNotes> wipe;  // null until one is needed

  // The compaction of the ack log.
  static constexpr uint32_t kAckBytesPerRecord = 96;
  std::shared_ptr<AckRewrite> rewrite;  // under way
  uint32_t ack_replacements = 0;        // says which log the shard's offsets refer to
  uint32_t ack_bytes_per_record = kAckBytesPerRecord;  // that a live record needs besides its text
  uint64_t rewritten_ack_bytes = 0;                    // what the last rewrite has left
  uint32_t gone_at_tick = 0, rewrite_delays = 0;       // see is_emptying()

  // Records that came from another queue and may not be forgotten yet.
  uint32_t open_moves = 0;
  LazyContainer<std::vector<uint32_t>> unhanded_origins;  // never elided

  // Ack events not handed over yet, and where in the ack log they begin.
  std::vector<std::byte> events;
  uint64_t events_offset = kFileHeaderBytes;
  size_t last_gone = SIZE_MAX;  // the last event in `events`, if it is a gone range
  size_t last_note_end = 0;     // where the last delivery note in `events` ends

  bool is_gone(uint32_t ordinal) const { return ordinal < gone_prefix || gone.test(ordinal); }
  bool found_delivered(uint32_t ordinal) const {
    return ordinal < redelivered_below && !found_undelivered.test(ordinal);
  }
  void note_parked(uint32_t ordinal, uint64_t rejected_ms, uint32_t records = 1);
  void mark_found_delivered(uint32_t ordinal);
  void counter_raised(OrdinalRun run) {
    notes.counter_raised(run);
    found_shown.fill(run.first, run.count, false);
  }
  /// Call this when recovery has replayed the ack log.
  void keep_found_notes();
  bool all_gone() const { return gone_count == count; }
  /// Its files may go unless a window keeps them: nobody asks for anything in it any more.
  bool done_with() const {
    return sealed && all_gone() && open_moves == 0 && !parked && !removal_deferred;
  }
  void mark_gone(OrdinalRun run);
  /// Forgets the places of records that are gone, and of those whose park events have them.
  void drop_taken_places();
  FailureNotes& make_failures();
  WipeNotes& make_wipe();
  const ErrorPlaces& attempts() const;
  void set_attempts(uint32_t ordinal, ErrorPlace place);
  void forget_attempts();
  /// Forgets the error texts and attempts of records that are gone.
  void forget_texts(OrdinalRun run) {
    if (!errors.empty()) errors.erase(run);
    if (!failures) return;
    if (!failures->counts.empty()) failures->counts.erase(run);
    if (failures->attempts.empty()) return;
    failures->attempts.erase(run);
    failures->claim_attempts();
  }
  /// The gone ordinals in [from, to) as runs, without the `spared` ones, which are ascending.
  std::vector<OrdinalRun> gone_runs(uint32_t from, uint32_t to,
                                    std::span<const uint32_t> spared = {}) const;
  void put_gone_event(OrdinalRun run);
  /// Returns `events`, for appending any other event.
  std::vector<std::byte>& next_event() {
    last_gone = SIZE_MAX;
    return events;
  }
  std::vector<std::byte> take_events() { return std::exchange(next_event(), {}); }
  Chunk* find_chunk(uint32_t offset) const;
  size_t memory_bytes() const;
  uint64_t disk_bytes() const {
    // Holes also cover records that were settled before they had to be written.
    return has_files ? (hole_bytes > 0 ? end - hole_bytes : published_offset) + events_offset : 0;
  }
  /// Returns about how many records need their events.
  uint32_t records_with_events() const;
};

}  // namespace tarry
