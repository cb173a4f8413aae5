#pragma once

#include <algorithm>
#include <deque>
#include <memory>
#include <vector>

#include "storage/log/segment.h"
#include "storage/segment/read_blocks.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/message_log.h"

namespace tarry {

/// Ordinary read windows shrink when memory is short, but a window for a single long record cannot.
/// All of those together get as much memory as the ordinary ones, and the logs of a shard wait here
/// for their turn.
class LongReads {
 public:
  static inline constinit MemoryPool pool;
  /// Queues that keep looking at a long first message can fill the pool for ever. So there is room
  /// for one more window, which is not a cursor's and is freed after its use.
  static inline constinit MemoryPool reserve;
  static bool scarce() { return pool.used() >= process_memory.read_windows.size() / 2; }

  explicit LongReads(Shard& shard) : shard_(shard), timer_([this] { wake(); }) {}
  /// Returns the pool to use. After null, the log's waker is called when it should ask again.
  MemoryPool* admit(LogContext& log, uint32_t bytes, bool at_cursor);
  void forget(LogContext& log);

 private:
  struct Waiter {
    LogContext* log;
    uint32_t bytes;
    bool at_cursor;
  };
  void wake();
  void look_again_soon();

  Shard& shard_;
  Timer timer_;
  std::deque<Waiter> waiting_;
};

/// Bytes of a segment read back from disk.
struct ReadWindow {
  std::unique_ptr<std::byte[]> data;
  uint32_t segment = 0, start = 0, bytes = 0;
  MemoryPool* pool = &process_memory.read_windows;
  bool served = false;
  MemoryClaim claim{*pool, bytes};
  bool is_long() const { return pool != &process_memory.read_windows; }  // it holds one record
  bool covers(uint32_t number, uint32_t offset, uint32_t needed) const {
    return data && number == segment && offset >= start && offset - start < bytes &&
           bytes - (offset - start) >= needed;
  }
};

/// Where the next fresh record is.
struct LogCursor {
  Segment* segment = nullptr;
  uint32_t ordinal = 0, offset = kFileHeaderBytes;
  const Chunk* chunk = nullptr;  // holds `offset`, if known
};

struct LocatedRecord {
  const std::byte* bytes = nullptr;
  RecordHead head{};
  bool copied = false;  // `bytes` end before the body (LogBodies::copy_out)
};

/// Finds the bytes of records for one reader, and keeps those that it had to read from the disk.
class ReadWindows {
 public:
  /// A walk from the start of a segment cannot be resumed, so it ignores the pool. A stream's
  /// reader goes `onward`. A read `elsewhere` takes about one record, or twice as much as the read
  /// that it continues. A read of one live record is `near` the previous one or `scattered`. It
  /// is the same, but first asks ReadBlocks, which may still have records where holes are now.
  enum class Use : uint8_t { at_cursor, elsewhere, near, scattered, walk, onward };
  /// Returns how much to read for a record of unknown length.
  static uint32_t guess_record_bytes(const Segment& segment);

  ReadWindows(LogContext& log, const LogCursor& cursor) : log_(log), cursor_(cursor) {}

  /// Says how much the next reader that goes onward is going to need.
  void expect(uint64_t bytes) {
    expected_bytes_ = static_cast<uint32_t>(std::min<uint64_t>(bytes, UINT32_MAX));
  }
  /// Finds a record in memory, or reads it. `none` means that it is damaged or not there.
  Fetch locate(Segment& segment, uint32_t ordinal, uint32_t offset, Use use, LocatedRecord& out);
  Fetch locate_on_disk(Segment& segment, uint32_t ordinal, uint32_t offset, Use use,
                       LocatedRecord& out);
  [[gnu::always_inline]] static bool locate_in_chunk(const Segment& segment, uint32_t offset,
                                                     LocatedRecord& out) {
    const Chunk* chunk = segment.find_chunk(offset);
    if (!chunk) return false;
    out.bytes = chunk->data + (offset - chunk->start);
    out.head = load_head(out.bytes);
    return true;
  }
  void prefetch(const Position& position, uint32_t body_bytes) const;
  /// Finds only the head of a record, which no checksum vouches for.
  Fetch locate_head(Segment& segment, uint32_t offset, RecordHead& out);
  /// What was read of the segment is no longer to be relied on.
  void forget(Segment& segment);
  void sweep();
  void tick(bool idle);
  uint64_t memory_bytes() const;

 private:
  class Reading;
  ReadWindow* window_for(Segment& segment, uint32_t offset, uint32_t needed, Use use);
  bool locate_in_block(Segment& segment, const Position& position, bool scattered,
                       LocatedRecord& out);
  uint32_t bytes_elsewhere(const Segment& segment, uint32_t offset) const;
  bool is_being_read(const Segment& segment, uint32_t offset) const;
  bool holds_cursor(const ReadWindow& window) const {
    return cursor_.segment && window.covers(cursor_.segment->number, cursor_.offset, 1);
  }
  Fetch load(Segment& segment, uint32_t offset, uint32_t needed, Use use);
  Fetch request(Segment& segment, uint32_t offset, uint32_t bytes, MemoryPool* pool);
  void keep(ReadWindow window, bool at_cursor);
  void keep_small(ReadWindow window);

  LogContext& log_;
  const LogCursor& cursor_;
  ReadWindow window_;                // at the cursor
  std::vector<ReadWindow> windows_;  // elsewhere, newest first
  /// One turn may read thousands of single records, so only the latest can be found again.
  LazyContainer<std::vector<ReadWindow>> small_;  // newest last
  LazyContainer<std::vector<ReadWindow>> lent_;  // replaced, but lent out until the turn's end
  std::unique_ptr<ReadBlocks> blocks_;           // null without scattered reads
  uint32_t expected_bytes_ = 0;
  bool ticked_ = false;              // since the last sweep
};

/// Reads from `start` on into `out`, which must be zeroed. It blocks, and returns "" or the
/// failure. Bytes past the end of a file stay zero and fail their checksum, because a short file is
/// damage.
std::string read_records(SegmentFiles& files, uint64_t start, std::span<std::byte> out);

}  // namespace tarry
