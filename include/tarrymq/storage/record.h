#pragma once

#include <compare>
#include <cstdint>
#include <tuple>

#include "tarrymq/runtime/body.h"
#include "tarrymq/runtime/bytes.h"
#include "tarrymq/runtime/ids.h"

namespace tarry {

/// Where a record lies in its log. (segment, ordinal) is its identity, fixed at append and never
/// used again; `offset` is where its bytes start in the segment and saves a search.
struct Position {
  uint32_t segment = 0;
  uint32_t ordinal = 0;
  uint32_t offset = 0;
  friend constexpr auto operator<=>(const Position& a, const Position& b) {
    return (uint64_t{a.segment} << 32 | a.ordinal) <=> (uint64_t{b.segment} << 32 | b.ordinal);
  }
  friend constexpr bool operator==(const Position& a, const Position& b) {
    return a.segment == b.segment && a.ordinal == b.ordinal;
  }
};

/// Records with consecutive ordinals in one segment.
struct Run {
  Position first;
  uint32_t count = 0;
};

/// Where a moved record (dead letter, redrive) came from, so that recovery can finish or forget the
/// move (docs/internals/crash-safety.md).
struct Origin {
  QueueId queue;
  uint8_t lane = 0;
  uint32_t segment = 0;
  uint32_t ordinal = 0;
  /// Of a redrive: its record counts as published anew (hops 0) and has this one target, so that
  /// the source can go once it is found there. Dead letters have at least one hop. Not part of the
  /// identity.
  bool sole = false;
  bool to_outbox = false;   // As with the next one, only recovery sets this.
  uint32_t body_bytes = 0;  // Only recovery sets this. It is not part of the identity either.
  uint64_t birthmark = 0;   // of the source, for the new record. Comparisons leave it out too.
  friend bool operator==(const Origin& a, const Origin& b) { return (a <=> b) == 0; }
  friend std::strong_ordering operator<=>(const Origin& a, const Origin& b) {
    if (a.queue != b.queue) return a.queue.value <=> b.queue.value;
    return std::tie(a.lane, a.segment, a.ordinal) <=> std::tie(b.lane, b.segment, b.ordinal);
  }
};

/// The origin of a record that came from a file or from another broker. It names the bit that the
/// queue's ledger has for it, and keeps the time at which it was published there (format 18).
struct ImportMark {
  static constexpr uint64_t kTimeMsMax = (uint64_t{1} << 45) - 1;
  uint64_t page = 0;  // 56 bits
  uint32_t bit = 0;   // 31 bits
  uint64_t published_ms = 0;
  bool is_only_id = false;  // The record is no message, and ends at once.

  static bool is_in(const Origin& origin) { return origin.queue.value >> 63 != 0; }
  static ImportMark of(const Origin& origin) {
    const uint64_t queue = origin.queue.value;
    return {queue << 8 >> 8, origin.ordinal << 1 >> 1,
            (queue >> 56 & 31) << 40 | uint64_t{origin.lane} << 32 | origin.segment,
            origin.ordinal >> 31 != 0};
  }
  Origin origin(uint64_t birthmark) const {
    return {.queue = QueueId{uint64_t{1} << 63 | published_ms >> 40 << 56 | page},
            .lane = static_cast<uint8_t>(published_ms >> 32),
            .segment = static_cast<uint32_t>(published_ms),
            .ordinal = uint32_t{is_only_id} << 31 | bit,
            .sole = true,
            .birthmark = birthmark << 8 >> 8};
  }
};

inline constexpr uint32_t kNoTtl = UINT32_MAX;

/// A message as the log keeps it. Storage knows bytes only: `route` is the exchange and the routing
/// key as AMQP short strings, `header` the content header's payload, `body` the body.
struct RecordParts {
  uint64_t published_ms =
      0;  // broker time; append() raises it to that of the record before, if lower
  uint32_t ttl_ms = kNoTtl;  // the message's own expiration, counted from published_ms
  uint32_t counter = 0;  // deliveries before (only a compacted or migrated record starts above 0)
  bool persistent = false;         // false: dropped when the log is opened after a restart
  uint8_t hops = 0;                // dead-letter stages since a client published it, saturating
  const Origin* origin = nullptr;  // null: published by a client
  ByteSpan route, header;          // borrowed for the call, like the body
  Body body;
};

/// A record read back. The spans borrow; who hands out the view says how long they live.
struct RecordView {
  uint64_t published_ms = 0;
  uint32_t ttl_ms = kNoTtl;
  uint32_t counter = 0;
  bool persistent = false;
  uint8_t hops = 0;
  ByteSpan route, header;
  Body body;
  uint64_t birthmark = 0;  // It is 0 unless a move has brought one; see birthmark_of().
  uint64_t imported_ms = 0;  // It is the time of an ImportMark, or 0.

  uint64_t first_published_ms() const { return imported_ms != 0 ? imported_ms : published_ms; }
  uint64_t expires_ms(uint64_t queue_ttl_ms) const {  // UINT64_MAX: never
    uint64_t ttl = ttl_ms == kNoTtl ? UINT64_MAX : ttl_ms;
    if (queue_ttl_ms < ttl) ttl = queue_ttl_ms;
    return ttl > UINT64_MAX - published_ms ? UINT64_MAX : published_ms + ttl;
  }
};

/// Returns 56 bits that stand for a message in all queues to which it moves or a stream copies it.
/// They are a hash of where and when it was first stored, and no client can set them. The time
/// tells apart the messages that had the same position before and after a crash or a restore.
uint64_t birthmark_of(const RecordView& record, QueueId queue, uint8_t lane,
                      const Position& position);

}  // namespace tarry
