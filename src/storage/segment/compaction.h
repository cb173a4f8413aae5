#pragma once

#include <atomic>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

#include "storage/segment/segment_files.h"
#include "tarrymq/runtime/result.h"
#include "tarrymq/storage/store_shard.h"

namespace tarry {

class Journal;

/// Gives back the disk space of a sealed segment's gone records, or wipes them. The shard makes it,
/// the store's thread runs it once, and then it goes back to the shard.
class Compaction {
 public:
  static constexpr uint64_t kWorthBytes = 16u << 10;  // less is not given back

  explicit Compaction(FileSystem& files_of_store) : store_files(files_of_store) {}
  void aim_at(std::shared_ptr<SegmentFiles> sealed, uint32_t records_end);
  /// At durability `os`, a power cut could forget the events that say "gone", but keep the holes.
  /// Only the barrier's thread may call it, because it alone can make up for a sync that fails.
  void sync_events(Journal& journal);
  /// Bytes given back; 0 if it was not worth it. Store's thread.
  Result<uint64_t> punch();
  /// Overwrites all of `gone` instead (record_wipe.cc). It does nothing if it sets `lacks_footer`.
  [[nodiscard]] FileError wipe();
  uint32_t count_of_gone() const;

  FileSystem& store_files;
  std::shared_ptr<SegmentFiles> files;
  uint32_t segment = 0;
  uint32_t end = 0;   // where the records end
  Ticket ticket = 0;  // with it, what says "gone" is durable
  bool running = false;
  bool abandoned = false;     // The shard has removed the segment or closed its log.
  bool lacks_footer = false;  // set by punch()
  bool was_being_copied = false;
  std::string path;
  enum class EventSync : uint8_t { none, asked, done };
  std::atomic<EventSync> event_sync = EventSync::none;  // It stays `none` at durability `fsync`.
  FileError event_sync_error;
  std::vector<OrdinalRun> gone;         // ascending; punch() leaves those that hold a block
  uint32_t passed = UINT32_MAX;  // The cursor is at this ordinal, and must not meet a hole.
  uint32_t gone_count = 0;       // of the segment, also from `passed` on

  bool wipes = false;
  uint32_t ended_count = 0;     // of the records that were still out, although their end is stored
  bool has_gone_texts = false;  // in the ack log
  FileError wipe_error;
  std::atomic<bool> ended = false;  // Only a follower sets it.

 private:
  /// Sets `lacks_footer` if the file has no index.
  Result<std::vector<std::byte>> read_index(File& file);
};

}  // namespace tarry
