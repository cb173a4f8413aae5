#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <utility>

#include "tarrymq/storage/due_index.h"

namespace tarry {

/// The dead letters that a start has found in a queue's logs, in the order of the logs. Neighbours
/// that died alike take three bits each, much as in the bitmaps of their log.
class RecoveredLetters {
 public:
  uint64_t count() const { return count_; }
  void add(uint8_t lane, const Position& position, uint8_t reason, uint32_t delivery_count);

  /// These two fill in an entry's lane, position, death reason and counter.
  std::optional<DueEntry> take(uint8_t lane, const Position& position);
  /// Requires count() > 0.
  DueEntry take_first();

 private:
  /// The letters among 64 consecutive records that have the same reason and count.
  struct Block {
    uint64_t first_key;  // the position_key of the first of the records
    uint64_t members;    // a bit for each record
    uint32_t delivery_count;
    uint8_t lane, reason;
    std::pair<uint8_t, uint64_t> place() const { return {lane, first_key}; }
  };

  std::deque<Block> blocks_;  // sorted by place(); the first one has a member
  uint64_t count_ = 0;
};

}  // namespace tarry
