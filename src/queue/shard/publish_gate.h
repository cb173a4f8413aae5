#pragma once

#include <cstdint>
#include <deque>
#include <utility>
#include <vector>

#include "queue/shard/next_turn.h"
#include "tarrymq/queue/queue_shard.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/store_shard.h"

namespace tarry {

/// Decides when the publishers of one shard must wait, and resumes them in the order in which they
/// stopped. docs/internals/scheduling.md describes the rules. Only its own shard may use it.
class PublishGate final : public TurnHook {
 public:
  PublishGate(Shard& shard, QueueShard& home, StoreShard& store);

  // QueueShard documents these three.
  bool held_up() const;
  bool must_wait(PublishShare& share, uint64_t bytes);
  void tell_of_room(ConnectionId id);

  /// Clients' publishes have left for another shard, or that shard has reported taking them.
  void sent(uint64_t bytes) { untaken_bytes_ += bytes; }
  void taken(uint64_t bytes);
  /// Reports to `from` that this shard has taken its publishes. A slow-down delays the report.
  void report_taken(QueueShard& from, uint64_t bytes);
  /// Holds publishers up briefly, because they cause dead letters faster than those can be stored.
  void slow_down(uint64_t letters, uint64_t bytes);

  /// Is false for a failing disk, which the disk alarm handles.
  bool disk_is_slow() const;
  /// Counts how often waiting publishers were resumed.
  uint64_t openings() const { return openings_; }

  void on_turn_end() override { turn_bytes_ = 0; }

 private:
  bool slowed_down() const;
  void poll_later();
  void resume_some();

  Shard& shard_;
  QueueShard& home_;
  StoreShard& store_;
  uint64_t untaken_bytes_ = 0, turn_bytes_ = 0, openings_ = 0;
  int64_t slow_until_ns_ = INT64_MIN;
  std::deque<ConnectionId> waiting_;
  std::vector<std::pair<QueueShard*, uint64_t>> delayed_reports_;
  NextTurn next_turn_;
  Timer poll_timer_;
};

}  // namespace tarry
