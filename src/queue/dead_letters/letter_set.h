#pragma once

#include <cstdint>
#include <deque>
#include <optional>
#include <utility>

#include "tarrymq/queue/death_reason.h"
#include "tarrymq/storage/record.h"
#include "tarrymq/storage/trash_id.h"

namespace tarry {

/// A dead letter whose message is still in its queue's log.
struct LoggedLetter {
  uint8_t lane = 0;
  Position position;
  DeathReason reason{};
  uint32_t delivery_count = 0;
  bool was_held = false;  ///< This is not its first try.
  bool dropped = false;   ///< It goes to the trash. Unless discarded, a start decides that anew.
  bool discarded = false;  ///< It goes there because a user has asked for its end.
  uint64_t removed_ms = 0;  ///< When it was purged or deleted, which tells it from other such.

  std::optional<TrashKind> trash() const {
    if (!dropped) return std::nullopt;
    return discarded ? TrashKind::discarded : TrashKind::dropped;
  }
};

/// A dying event has this in its reason if the message is discarded.
inline constexpr uint8_t kDiscardedBit = 0x80;
constexpr uint8_t logged_reason(DeathReason reason, bool discarded) {
  return static_cast<uint8_t>(static_cast<uint8_t>(reason) | (discarded ? kDiscardedBit : 0));
}

/// Dead letters in the order of their queue's logs. Neighbours that died alike take four bits
/// each, much as in the bitmaps of their log. The offsets of their positions are not kept.
class LetterSet {
 public:
  uint64_t count() const { return count_; }
  /// Adds `count` neighbours, of which `letter` is the first.
  void add(const LoggedLetter& letter, uint32_t count = 1);
  std::optional<LoggedLetter> take(uint8_t lane, const Position& position);
  /// Requires count() > 0.
  LoggedLetter take_first();

 private:
  /// The letters among 64 consecutive records that have the same reason and count.
  struct Block {
    uint64_t first_key;  // the position_key of the first of the records
    uint64_t members;    // a bit for each record
    uint64_t removed_ms;
    uint32_t delivery_count;
    uint8_t lane;
    DeathReason reason;
    bool dropped, discarded;
    std::pair<uint8_t, uint64_t> place() const { return {lane, first_key}; }
  };

  void add_members(const LoggedLetter& letter, uint64_t members);

  std::deque<Block> blocks_;  // sorted by place(); the first one has a member
  uint64_t count_ = 0;
};

}  // namespace tarry
