#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <utility>

#include "tarrymq/queue/death_reason.h"
#include "tarrymq/storage/record.h"

namespace tarry {

/// A dead letter whose message is still in its queue's log.
struct LoggedLetter {
  uint8_t lane = 0;
  Position position;
  DeathReason reason{};
  uint32_t delivery_count = 0;
  bool was_held = false;  ///< This is not its first try.
  bool dropped = false;   ///< It goes to the trash. A start decides that anew.
};

/// Dead letters in the order of their queue's logs. Neighbours that died alike take three bits
/// each, much as in the bitmaps of their log. The offsets of their positions are not kept.
class LetterSet {
 public:
  uint64_t count() const { return count_; }
  void add(const LoggedLetter& letter);
  std::optional<LoggedLetter> take(uint8_t lane, const Position& position);
  /// Requires count() > 0.
  LoggedLetter take_first();

 private:
  /// The letters among 64 consecutive records that have the same reason and count.
  struct Block {
    uint64_t first_key;  // the position_key of the first of the records
    uint64_t members;    // a bit for each record
    uint32_t delivery_count;
    uint8_t lane;
    DeathReason reason;
    bool dropped;
    std::pair<uint8_t, uint64_t> place() const { return {lane, first_key}; }
  };

  std::deque<Block> blocks_;  // sorted by place(); the first one has a member
  uint64_t count_ = 0;
};

}  // namespace tarry
