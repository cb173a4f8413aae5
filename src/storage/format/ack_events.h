#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "storage/format/record_codec.h"

namespace tarry {

/// The events of an ack log (FORMAT.md). Applying them in order, from any earlier one on, gives the
/// same end.
enum class AckKind : uint8_t {
  gone = 1,         // ordinals `first`, `count`
  park = 2,         // one record
  raise = 3,        // ordinals `first`, `count`: the counter is now `counter`
  delivered = 4,    // everything below ordinal `first` was delivered at least once
  all_gone = 5,     // everything below ordinal `first` is gone but the runs listed
  move_closed = 6,  // the record `first` came from another queue, whose copy is gone for good
  dying = 7,        // the record `first` goes through the dead-letter stage, whatever happens
  error = 8,        // the last error text of the record `first`
  dying_run = 9,    // ordinals `first`, `count`: those that are not gone are dying
};

/// The history of a record's attempts is stored as an error event whose ordinal has this bit. No
/// segment has such an ordinal.
inline constexpr uint32_t kAttemptsBit = uint32_t{1} << 31;

/// The same bit makes a raise event hold the number of failures, plus one, in place of the counter.
inline constexpr uint32_t kFailuresBit = kAttemptsBit;

/// A delivery note is stored as a raise of no records.
enum class DeliveryNote : uint8_t {
  undelivered,
  delivered,
  shown,
  not_shown,
  admitted,
  urgent,
  lost,
  kept
};

struct AckPark {
  uint32_t ordinal = 0, offset = 0;
  uint64_t due_ms = 0, rejected_ms = 0;
  uint32_t counter = 0, delay_ms = 0;
  bool no_ttl = false;        // the record has no time to live of its own
  bool body_counted = false;  // `body_bytes` is what the owner counted, not the record's own
  bool shape_known = false;   // the next three are filled in
  uint64_t published_ms = 0;
  uint32_t ttl_ms = 0, body_bytes = 0;
  std::string_view error;
};

struct AckDying {
  uint8_t reason = 0;  // the owner's word
  uint32_t delivery_count = 0;
  uint64_t died_ms = 0;
};

struct OrdinalRun {
  uint32_t first = 0, count = 0;
};

struct AckEvent {
  AckKind kind{};
  uint32_t bytes = 0;  // of the whole event
  uint32_t first = 0, count = 0, counter = 0;
  std::optional<DeliveryNote> note;  // kind raise: it is a note about `first` and `count`
  AckPark park;    // kind park
  AckDying dying;  // kinds dying and dying_run
  uint32_t error_at = 0,
           error_bytes = 0;  // where in the event its error text is; none: an earlier one holds on
  std::vector<OrdinalRun> spared;  // kind all_gone

  /// Calls `visit(first, count)` for each run of records that the event settles for good.
  template <class Visit>
  void for_each_gone(Visit visit) const {
    if (kind == AckKind::gone) visit(first, count);
    if (kind != AckKind::all_gone) return;
    uint32_t from = 0;
    for (const OrdinalRun& run : spared) {
      if (run.first > from) visit(from, run.first - from);
      from = run.first + run.count;
    }
    if (first > from) visit(from, first - from);
  }
};

inline constexpr uint32_t kEventHeadBytes = 12;
inline constexpr uint32_t kGoneEventBytes = kEventHeadBytes + 8;
inline constexpr uint32_t kParkFixedBytes = kEventHeadBytes + 52;
inline constexpr uint32_t kDyingFixedBytes = kEventHeadBytes + 24;
inline constexpr uint32_t kErrorFixedBytes = kEventHeadBytes + 8;
inline constexpr size_t kErrorTextBytesMax = 4096;

/// Append an event without its checksum; the barrier's thread seals it.
void put_gone(std::vector<std::byte>& out, OrdinalRun run);
void put_raise(std::vector<std::byte>& out, OrdinalRun run, uint32_t counter);
void put_delivered(std::vector<std::byte>& out, uint32_t up_to);
void put_delivery_note(std::vector<std::byte>& out, uint32_t ordinal, DeliveryNote note,
                       uint32_t count = 1);
/// `out` must end with a note. Adds the record to it if it is the next one and the notes are equal.
bool extend_delivery_note(std::vector<std::byte>& out, uint32_t ordinal, DeliveryNote note,
                          uint32_t count = 1);
void put_move_closed(std::vector<std::byte>& out, uint32_t ordinal);
void put_all_gone(std::vector<std::byte>& out, uint32_t up_to,
                  const std::vector<OrdinalRun>& spared);
void put_park(std::vector<std::byte>& out, const AckPark& park);
void put_dying(std::vector<std::byte>& out, uint32_t ordinal, const AckDying& dying,
               std::string_view error);
void put_dying_run(std::vector<std::byte>& out, OrdinalRun run, uint8_t reason, uint64_t died_ms);
void put_error(std::vector<std::byte>& out, uint32_t ordinal, std::string_view error);
/// `out` must end with an event of `bytes` about one record. Appends the same for the next `count`.
void repeat_event(std::vector<std::byte>& out, size_t bytes, uint32_t count);
/// The text that starts with its length (4 bytes); "" if it is cut.
std::string text_behind_length(ByteSpan bytes);
/// Sets the checksums of all events in `events`.
void seal_events(std::span<std::byte> events, uint32_t seed);
/// A park event whose checksum and shape were found good.
AckPark load_park(const std::byte* event);
AckDying load_dying(const std::byte* event);
/// The event at the start of `bytes`; none if it is cut, or its checksum or shape is wrong.
std::optional<AckEvent> decode_event(ByteSpan bytes, uint32_t seed);
/// Does the same faster, for a loop. `park` and `dying` change only if the event is of that kind.
bool decode_event_into(ByteSpan in, uint32_t seed, AckEvent& event);

}  // namespace tarry
