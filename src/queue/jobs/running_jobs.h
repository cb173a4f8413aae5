#pragma once

#include <cstdint>
#include <memory>
#include <unordered_map>
#include <vector>

#include "queue/dead_letters/dead_letter_stage.h"
#include "queue/failures/cause_table.h"
#include "queue/jobs/queue_job.h"
#include "tarrymq/runtime/lazy_container.h"

namespace tarry {

/// Runs the jobs of one queue, and keeps track of the messages that they move to other queues.
class RunningJobs {
 public:
  RunningJobs(QueueContext& queue, Lanes& lanes, Answers& answers, DeadLetterStage& dead_letters)
      : queue_(queue), lanes_(lanes), answers_(answers), dead_letters_(dead_letters) {}

  const std::vector<std::shared_ptr<QueueJob>>& all() const { return jobs_; }
  bool companion_is_being_emptied() const;
  bool idle() const { return jobs_.empty() && last_token_ == kTokenBit && !causes_; }

  void start(std::shared_ptr<QueueJob> job);
  /// Lets each job take a step.
  void run();
  /// Tells all jobs that the queue is gone. Their moves still get their results.
  void end();
  /// Forgets all jobs and moves without answering.
  void close();

  /// Returns the causes that earlier jobs have found, so that later ones need not read them again.
  CauseTable& causes();
  void forget_examples(const ErasedErrors& errors) {
    if (causes_) causes_->forget_examples(errors);
  }
  /// Call this when no message is left anywhere in the queue.
  void note_empty() {
    if (causes_ && jobs_.empty()) [[unlikely]]
      causes_.reset();
  }

  // -- Moves

  /// The tokens of these moves differ from those of the dead-letter stage in their highest bit.
  static bool owns_token(uint64_t token) { return (token & kTokenBit) != 0; }
  size_t move_count() const { return moves_.size(); }
  /// Returns the token under which the job's move_done() will be called.
  uint64_t begin_move(std::shared_ptr<QueueJob> job, uint8_t lane, const Position& position);
  void move_done(uint64_t token, DeadLetterResult result);
  /// Removes a message whose copy the target has stored.
  void drop_source(uint64_t token, uint8_t lane, const Position& position);
  /// Finishes a move with one target, whose copy recovery has found in `holders`.
  bool resume_sole_move(const Origin& origin, std::vector<QueueId> holders);

 private:
  static constexpr uint64_t kTokenBit = uint64_t{1} << 63;
  struct Move {
    std::shared_ptr<QueueJob> job;  // null for a move that recovery has resumed
    uint8_t lane;
    Position position;
  };

  QueueContext& queue_;
  Lanes& lanes_;
  Answers& answers_;
  DeadLetterStage& dead_letters_;
  std::vector<std::shared_ptr<QueueJob>> jobs_;
  LazyContainer<std::unordered_map<uint64_t, Move>> moves_;  // by token
  std::unique_ptr<CauseTable> causes_;
  uint64_t last_token_ = kTokenBit;
};

}  // namespace tarry
