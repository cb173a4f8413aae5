#pragma once

#include <cstdint>
#include <utility>

#include "queue/core/queue_context.h"
#include "queue/shard/background_work.h"
#include "tarrymq/storage/record.h"

namespace tarry {

/// Keeps the background work of one queue within its shard's budget (docs/internals/scheduling.md).
class WorkShare {
 public:
  explicit WorkShare(QueueContext& queue);

  /// Length limits and TTLs have to keep pace with publishers, however busy the shard is. Each
  /// publish therefore pays for two steps in its turn. `published` is the queue's total.
  void begin_turn(uint64_t published) {
    arrivals_ = published - std::exchange(published_before_, published);
    free_steps_ = 2 * arrivals_;
  }
  void end_turn() { free_steps_ = 0; }
  /// A message that another queue has moved here was already charged, so it pays for no steps.
  void note_moved_in() { ++published_before_; }
  /// Returns how many messages clients have published in this turn. A second call returns 0.
  uint64_t take_arrivals() { return std::exchange(arrivals_, 0); }

  /// If one of these returns false, the queue gets another turn when the shard has room.
  bool may_step() { return free_steps_ > 0 || shard_work_.admit(BackgroundWork::kSteps, member_); }
  bool may_send() { return shard_work_.admit(BackgroundWork::kLetters, member_); }

  void count_steps(uint64_t count, uint64_t bytes = 0);
  void count_step(const RecordView& record) {
    count_steps(1, record.header.size() + record.body.bytes().size());
  }
  void count_letter(uint64_t bytes) { shard_work_.spend(BackgroundWork::kLetters, 1, bytes); }

  void join_line(BackgroundWork::Kind kind) { shard_work_.join_line(kind, member_); }
  bool in_line(BackgroundWork::Kind kind) const { return member_.in_line[kind]; }
  bool idle() const {
    return !in_line(BackgroundWork::kSteps) && !in_line(BackgroundWork::kLetters);
  }
  /// Returns true during a turn that the queue got by waiting in line.
  bool is_served() const { return shard_work_.serves(member_); }
  size_t queues_waiting_to_send() const { return shard_work_.waiting(BackgroundWork::kLetters); }

 private:
  BackgroundWork& shard_work_;
  BackgroundWork::Member member_;
  uint64_t published_before_;  // the total at the last turn, plus the moves since
  uint64_t arrivals_ = 0;
  uint64_t free_steps_ = 0;
};

}  // namespace tarry
