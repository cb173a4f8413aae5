#pragma once

#include <cstdint>
#include <memory>
#include <vector>

#include "storage/format/ack_events.h"
#include "storage/format/bitmap.h"
#include "storage/format/segment_index.h"
#include "storage/segment/segment_files.h"
#include "tarrymq/storage/message_log.h"

namespace tarry {

/// What recovery keeps of a segment's batch of parked records instead of a list. What lies in the
/// ack log before `ack_end` is durable, and a rewrite keeps each record's last park event, so
/// that can be read again for as long as the segment is there; the bits say which records are
/// meant.
struct ParkedKept {
  std::shared_ptr<SegmentFiles> files;
  uint64_t ack_end = 0;
  uint32_t records_end = 0, index_bytes = 0;
  /// The index of a segment that recovery had to scan. Its footer may not have reached the disk.
  std::shared_ptr<const std::vector<std::byte>> index;
  uint64_t queue_ttl_ms = UINT64_MAX;
  uint64_t last_due_ms = 0;
  bool needs_heads = false;  // Some event does not say when its record expires.
  bool live = false;   // kept while running: the ends are those at the time of a read
  Bitmap ordinals;     // still to be read
  uint32_t count = 0;  // of these
};

/// What a park event says of the record at `offset`, of which the index says `run`. `read_head`
/// reads the record's head when the event does not say all that is asked for.
template <class ReadHead>
RecoveredPark park_of(const AckPark& park, Position position, const IndexRun& run,
                      uint64_t queue_ttl_ms, ReadHead&& read_head) {
  RecoveredPark out{};
  out.position = position;
  out.due_ms = park.due_ms;
  out.rejected_ms = park.rejected_ms;
  out.counter = park.counter;
  out.delay_ms = park.delay_ms;
  out.body_bytes = run.body_bytes;
  out.published_ms = park.published_ms;
  out.ttl_ms = park.ttl_ms;
  if (park.shape_known) return out;
  out.ttl_ms = kNoTtl;
  if (park.no_ttl && queue_ttl_ms == UINT64_MAX) return out;
  std::byte bytes[kHeadBytes];
  if (read_head(position.offset, std::span<std::byte>(bytes))) {
    const RecordHead head = load_head(bytes);
    out.published_ms = head.published_ms;
    out.ttl_ms = head.ttl_ms;
  }
  return out;
}

}  // namespace tarry
