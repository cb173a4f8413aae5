#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <vector>

#include "queue/lanes.h"
#include "queue/lazy_timer.h"
#include "queue/recovered_letters.h"
#include "queue/work_share.h"
#include "tarrymq/storage/due_index.h"

namespace tarry {

/// Remembers the dead letters that no target has taken, and says when to try them again
/// (retry-rules 41). Their messages stay in the log, marked as dying, so a crash changes nothing. A
/// letter that waits for its next try takes no memory beyond the budget of the due indexes.
class HeldLetters {
 public:
  struct Letter {
    uint8_t lane = 0;
    Position position;
    DeathReason reason{};
    uint32_t delivery_count = 0;
    uint32_t body_bytes = 0;
    uint32_t held_ms = 0;  ///< How long it was held before its latest try; 0 if it never was.
  };

  HeldLetters(QueueContext& queue, const Lanes& lanes, WorkShare& work)
      : queue_(queue), lanes_(lanes), work_(work) {}

  uint64_t count() const {
    return (index_ ? index_->size() : 0) + (recovered_ ? recovered_->count() : 0);
  }
  bool in_use() const { return index_ != nullptr; }
  /// Returns true if letters are held and the disk refused the latest one.
  bool wait_for_disk() const { return for_disk_; }

  /// Holds a letter for twice as long as before. `why` is the result of its latest try.
  void hold(const Letter& letter, const char* why, bool for_disk);
  /// Returns the next batch to try, if it is time for one. Each letter of it must be reported to
  /// try_ended() before another batch is returned. Requires in_use().
  std::vector<Letter> take_due(bool stage_has_room);
  /// If a letter has got through, the others are tried without waiting.
  void try_ended(bool got_through);

  /// Recovered letters stay apart until their first try, because an index cannot write to the disk
  /// during a start. Recovery claims those whose move a crash has interrupted.
  void add_recovered(uint8_t lane, const RecoveredDying& dying);
  std::optional<Letter> claim_recovered(uint8_t lane, const Position& position);

  void close();

 private:
  DueIndex& made_index();
  size_t take_some(uint64_t until_ms, std::span<DueEntry> out);

  QueueContext& queue_;
  const Lanes& lanes_;
  WorkShare& work_;
  std::unique_ptr<DueIndex> index_;
  std::unique_ptr<RecoveredLetters> recovered_;  // null if there are none
  LazyTimer timer_;
  uint64_t last_batch_ms_ = 0, last_log_ms_ = 0;
  uint32_t trying_ = 0;         // letters of the current batch that have no result yet
  bool hurry_ = false;          // the next batch does not wait for its time
  bool batch_hurried_ = false;  // the current batch did not
  bool for_disk_ = false;
};

}  // namespace tarry
