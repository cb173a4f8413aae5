#pragma once

#include <compare>
#include <cstdint>
#include <optional>
#include <string>

#include "tarrymq/runtime/bytes.h"

namespace tarry {

// The bytes of the journal. JOURNAL.md describes them.

inline constexpr uint8_t kJournalVersion = 3;
inline constexpr uint32_t kJournalHeadBytes = 44;
inline constexpr const char* kJournalDirectory = "/journal";
inline constexpr const char* kJournalReserveName = "reserve";

/// Names a segment without naming its files.
struct SegmentKey {
  uint64_t queue_id = 0;
  uint8_t lane = 0;
  uint32_t number = 0;
  friend std::strong_ordering operator<=>(const SegmentKey&, const SegmentKey&) = default;
};

enum class JournalKind : uint8_t {
  write = 1,           // the payload is the bytes of a stream from `offset` on
  in_file = 2,         // on a cluster's node, the end of a stream or a stamp (manifest.h)
  applied = 3,         // the segment's files hold everything that earlier records say about it
  remove_segment = 4,  // the segment is gone
  remove_queue = 5,    // all segments of the queue are gone
  mark = 6,            // says what had been synced
};

/// The head of a record.
struct JournalRecord {
  JournalKind kind = JournalKind::write;
  SegmentKey segment = {};
  uint64_t incarnation = 0;
  uint32_t offset = 0;
  bool ack_log = false;   // the stream is the segment's ack log, and otherwise its records
  bool copy = false;      // it repeats bytes of older records, so that their file can be retired
  bool seals = false;     // the stream ends with these bytes
  bool has_file = false;  // the segment's records had a durable file when this was written
  uint32_t payload_bytes = 0;
  uint32_t payload_checksum = 0;

  bool fits_stream() const;
  /// Older releases wrote this kind with a payload, which a start ignores.
  bool is_mark() const { return kind == JournalKind::mark && payload_bytes == 0; }
  /// Reports whether it says that everything before it in its file had been synced.
  bool marks_commit() const { return is_mark() && segment.queue_id == 0; }
  uint64_t bytes() const { return uint64_t{kJournalHeadBytes} + payload_bytes; }
};

/// Compares the sequence numbers of two journal files. They begin again at 0 after the largest one.
inline bool sequence_precedes(uint32_t a, uint32_t b) { return static_cast<int32_t>(a - b) < 0; }

/// A place in the journal. Places only grow, also across restarts.
struct JournalPosition {
  uint32_t file = 0;  // its sequence number
  uint32_t offset = 0;
  friend std::strong_ordering operator<=>(const JournalPosition&, const JournalPosition&) = default;
};

uint32_t journal_payload_checksum(ByteSpan payload);
/// Writes all of a head that does not depend on its place.
void encode_journal_head(std::byte* out, const JournalRecord& record);
/// Ties an encoded head to its offset in the file that has `seed`.
void seal_journal_head(std::byte* head, uint32_t seed, uint32_t offset);
/// Reports whether the bytes are an intact head that was sealed for this place.
bool journal_head_is_intact(const std::byte* head, uint32_t seed, uint32_t offset);
/// Describes what this version does not define in an intact head. Returns "" if it knows all of it.
std::string unknown_in_journal_head(const std::byte* head);
JournalRecord decode_journal_head(const std::byte* head);

struct JournalFileName {
  uint32_t sequence = 0;
  /// It seeds the checksums of the heads. A new name therefore voids everything in a reused file.
  uint32_t seed = 0;

  /// Reports whether a mark follows each commit in the file. Older files have only odd seeds.
  bool has_marks() const { return seed % 2 == 0; }
  std::string text() const;
  static std::optional<JournalFileName> parse(const std::string& name);
};

}  // namespace tarry
