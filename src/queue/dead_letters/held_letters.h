#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <vector>

#include "queue/core/lazy_timer.h"
#include "queue/core/work_share.h"
#include "queue/dead_letters/letter_set.h"
#include "queue/ready/lanes.h"

namespace tarry {

/// Remembers the dead letters that no target has taken, and says when to try them again
/// (retry-spec 41). Their messages stay in the log, marked as dying, so a crash changes nothing.
/// They are tried in rounds, in the order of the logs, and a try that fails writes nothing.
class HeldLetters {
 public:
  using Letter = LoggedLetter;

  HeldLetters(QueueContext& queue, const Lanes& lanes, WorkShare& work)
      : queue_(queue), lanes_(lanes), work_(work) {}

  uint64_t count() const { return (round_ ? round_->count() : 0) + (next_ ? next_->count() : 0); }
  bool in_use() const { return pause_ms_ != 0; }
  /// Returns true if letters are held and the disk refused the latest one.
  bool wait_for_disk() const { return for_disk_; }

  /// Holds a letter until the next round. `why` is the result of its latest try.
  void hold(const Letter& letter, const char* why, bool for_disk);
  /// Does the same, without a warning, for a letter that has not been tried.
  void add(const Letter& letter);
  /// Returns the next batch to try, if it is time for one. Each letter of it must be reported to
  /// try_ended() before another batch is returned. Requires in_use().
  std::vector<Letter> take_due(bool stage_has_room);
  /// If a letter has got through, the others are tried without waiting.
  void try_ended(bool got_through);

  /// Finds only a letter that is not being tried.
  std::optional<Letter> take(uint8_t lane, const Position& position);

  void add_recovered(uint8_t lane, const RecoveredDying& dying);

  void close();

 private:
  QueueContext& queue_;
  const Lanes& lanes_;
  WorkShare& work_;
  // The rest of the current round, and the next round. Each is null if it is empty.
  std::unique_ptr<LetterSet> round_, next_;
  LazyTimer timer_;
  uint64_t next_round_ms_ = 0, last_batch_ms_ = 0, last_log_ms_ = 0;
  uint32_t pause_ms_ = 0;  // before the next round; 0 while nothing is held
  uint32_t trying_ = 0;    // letters of the current batch that have no result yet
  bool hurry_ = false;     // the next batch does not wait for its time
  bool for_disk_ = false;
};

}  // namespace tarry
