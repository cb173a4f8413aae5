#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "storage/format/ack_events.h"
#include "storage/format/segment_index.h"
#include "storage/segment/log_stream.h"
#include "tarrymq/runtime/lazy_container.h"

namespace tarry {

/// The files of one segment as the barrier's thread writes them: records with what was elided left
/// out, then the footer; and the ack log. Shared with the shard, which reads through the streams
/// (any thread) and calls nothing else.
class SegmentFiles {
 public:
  explicit SegmentFiles(SegmentHome home);

  /// Records at `offset`, of which the ordinals in `dead` (ascending, disjoint) are gone for good
  /// and are not written. Sets their checksums in place. `bytes` must live until durable. Returns
  /// up to where the file is as it will stay once this is written: a skip over dead records at the
  /// end is written with the next record behind it, or never.
  uint32_t add_records(uint32_t offset, std::span<std::byte> bytes,
                       std::span<const OrdinalRun> dead);
  /// A range that is gone as a whole.
  void add_dead(uint32_t offset, uint32_t bytes, OrdinalRun ordinals);
  /// Sets the checksums in place. `events` must live until durable.
  void add_events(std::span<std::byte> events);
  /// Says that no more records follow, and returns the footer that belongs at their end.
  std::vector<std::byte> end_records(uint32_t end_offset);
  void add_footer(uint32_t offset, std::vector<std::byte> footer);
  /// Calls File::start_sync() for the streams that wait for a sync.
  void start_sync();
  /// Nothing of it is written from now on.
  void drop();

  std::string directory() const { return home_.place.directory(); }
  SegmentKey key() const { return home_.key(); }
  uint32_t seed() const { return seed_; }
  uint64_t incarnation() const { return home_.incarnation; }
  bool takes_body_files() const { return home_.body_files; }
  LogStream& records() { return records_; }
  LogStream& acks() { return acks_; }
  bool dropped() const { return dropped_; }

  // The barrier's own notes.
  std::unique_ptr<std::string> in_pool;  // the name of its file there, until that is prepared
  uint32_t records_end = 0;              // of the last whole record, on a cluster's node
  bool durable = true;                   // false: nobody waits for its syncs
  bool journaled = false;                // the journal's index knows it
  bool listed_unwritten = false, listed_unsynced = false;

 private:
  void write_pending_skip();

  const SegmentHome home_;
  LogStream records_{home_, false};
  LogStream acks_{home_, true};
  LazyContainer<SegmentIndex> index_;  // until the footer is made
  struct Skip {
    uint32_t offset = 0, bytes = 0;
    OrdinalRun ordinals;
  } skip_;  // gone, but not yet said so in the file
  const uint32_t seed_;
  bool dropped_ = false;
};

/// NNNNNNNN[.part].seg, NNNNNNNN[.part].ack or NNNNNNNN.gone.
struct SegmentFileName {
  uint32_t number = 0, part = 0;
  bool ack_log = false, retired = false;
  bool known = false;  // Any other name that begins with a number only reserves that number.

  static std::optional<SegmentFileName> parse(const std::string& name);
};

}  // namespace tarry
