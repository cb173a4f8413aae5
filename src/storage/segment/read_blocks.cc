#include "storage/segment/read_blocks.h"

#include <algorithm>
#include <utility>

namespace tarry {
namespace {

// Fetching a block takes as long as about eight single reads. It is paid for with what blocks have
// saved, and with an eighth of each single read, so no order of reads can lose much more than that.
constexpr uint64_t kCreditOfMiss = 1, kCreditOfHit = 8, kPriceOfBlock = 64;
constexpr uint64_t kBlockCreditMax = 256 * kPriceOfBlock;
constexpr uint64_t kReadsOfQuickReader = 256;

/// Returns how many blocks a log may keep. One deserves its place if it is read once in so many
/// reads.
uint64_t blocks_kept_max() {
  return std::min<uint64_t>(process_memory.read_windows.size() / 4 / ReadBlocks::kBlockBytes, 2048);
}

}  // namespace

ByteSpan ReadBlocks::find(const Position& position) const {
  const auto found = blocks_.find(key_of(position));
  return found == blocks_.end() ? ByteSpan() : found->second.from(position);
}

ByteSpan ReadBlocks::read(const Position& position, LogStream& stream, uint32_t end) {
  Block& block = blocks_[key_of(position)];
  credit_ = std::min(credit_ + (block.data ? kCreditOfHit : kCreditOfMiss), kBlockCreditMax);
  if (!block.data) note_miss(block, position.offset, stream, end);
  block.last_read = ++reads_;
  return block.from(position);
}

[[gnu::noinline]] void ReadBlocks::note_miss(Block& block, uint32_t offset, LogStream& stream,
                                             uint32_t end) {
  constexpr uint32_t kMissesInARow = 2;
  const uint64_t most = blocks_kept_max();
  block.misses = reads_ - block.last_read <= most ? block.misses + 1 : 1;
  if (block.misses < kMissesInARow || held_ >= most || credit_ < kPriceOfBlock ||
      reads_ < kReadsOfQuickReader || process_memory.read_windows.tight() ||
      process_memory.reached(MemoryLevel::shedding))
    return;
  credit_ -= kPriceOfBlock;
  block.misses = 0;
  const uint32_t start = offset - offset % kBlockBytes;
  const auto bytes = std::min<uint64_t>({kBlockBytes, end - start, stream.part_end(start) - start});
  auto data = std::make_unique_for_overwrite<std::byte[]>(kBlockBytes);
  const auto got = stream.read_nowait({data.get(), bytes}, start);
  if (!got || *got < bytes) return;
  block.data = std::move(data);
  block.bytes = static_cast<uint32_t>(bytes);
  ++held_;
  claim_.set(memory_bytes());
}

void ReadBlocks::sweep() {
  constexpr uint64_t kPatience = 8;  // with a block that has been paid for
  if (!wants_sweep()) return;
  const uint64_t most = blocks_kept_max();
  next_sweep_ = reads_ + most;
  boost::unordered::erase_if(blocks_, [&](const auto& entry) {
    const Block& block = entry.second;
    const bool unused = reads_ - block.last_read > (block.data ? kPatience * most : most);
    held_ -= unused && block.data;
    return unused;
  });
  claim_.set(memory_bytes());
}

bool ReadBlocks::take_was_slow() {
  return reads_ - std::exchange(reads_before_, reads_) < kReadsOfQuickReader;
}

}  // namespace tarry
