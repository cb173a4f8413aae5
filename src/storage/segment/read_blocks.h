#pragma once

#include <boost/unordered/unordered_flat_map.hpp>
#include <cstdint>
#include <memory>

#include "storage/segment/log_stream.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/storage/record.h"

namespace tarry {

/// Keeps the blocks of a log in which many small records are read out of order, so that each record
/// need not cost a system call. A block never displaces another, because a reader whose range is
/// too wide would then copy a block for each record. Its time is the number of reads. It belongs to
/// the log's shard, and the bytes that it lends last until sweep().
class ReadBlocks {
 public:
  static constexpr uint32_t kBlockBytes = 64u << 10, kRecordBytesMax = kBlockBytes / 16;

  /// Returns the bytes from a position to the end of its block, unverified, or nothing.
  ByteSpan find(const Position& position) const;
  /// This counts as a read, and may fetch the block if the kernel has it in memory. What `stream`
  /// has below `end` must never change.
  ByteSpan read(const Position& position, LogStream& stream, uint32_t end);
  bool wants_sweep() const { return reads_ >= next_sweep_; }
  void sweep();
  /// Returns true if the reads since the previous call were too few to be worth any memory.
  bool take_was_slow();
  uint64_t memory_bytes() const { return held_ * kBlockBytes; }

 private:
  struct Block {
    std::unique_ptr<std::byte[]> data;  // null while it is only watched
    uint64_t last_read = 0;
    uint32_t bytes = 0, misses = 0;

    ByteSpan from(const Position& position) const {
      const uint32_t at = position.offset % kBlockBytes;
      return at < bytes ? ByteSpan(&data[at], bytes - at) : ByteSpan();
    }
  };
  static uint64_t key_of(const Position& position) {
    return uint64_t{position.segment} << 32 | position.offset / kBlockBytes;
  }
  void note_miss(Block& block, uint32_t offset, LogStream& stream, uint32_t end);

  boost::unordered_flat_map<uint64_t, Block> blocks_;
  uint64_t held_ = 0, credit_ = 0;
  uint64_t reads_ = 0, next_sweep_ = 0, reads_before_ = 0;
  MemoryClaim claim_{process_memory.read_windows};
};

}  // namespace tarry
