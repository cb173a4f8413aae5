#pragma once

#include <map>
#include <string>
#include <vector>

#include "queue/failures/message_facts.h"
#include "queue/jobs/pace.h"
#include "queue/jobs/queue_job.h"
#include "queue/jobs/redrive_planner.h"
#include "queue/queue_parts.h"
#include "tarrymq/queue/convoy.h"

namespace tarry {

/// Moves dead letters back to a queue (retry-spec 38). It first finds them in the order of the
/// log. Once its plan is durable, it moves them at the requested rate. Each move works like that of
/// a dead letter with one target, so a message stays here until the target has stored it.
class Redriving final : public QueueJob {
 public:
  Redriving(const QueueParts& parts, RedriveOrder order, std::shared_ptr<RedriveProgress> progress,
            RedriveEvents events);
  bool step() override;
  void queue_gone() override;
  void move_done(uint64_t token, DeadLetterResult result) override;

  uint64_t id() const { return order_.id; }
  void go();
  void cancel();

 private:
  enum class State : uint8_t { find, planned, first_barrier, move, last_moves, last_barrier };
  /// Ready messages before a lane's cursor. `due_ms` is that of a returned retry, and 0 otherwise.
  struct Candidate {
    Lane* lane = nullptr;
    Fetched fetched;
  };
  /// A message on its way.
  struct Flight {
    uint8_t lane;
    ReadyRun taken;
    std::string target;
    bool stays_dead = false;  // It goes from a trash back into a dead-letter queue.
  };

  void begin_walk();
  Fetch next_came_back(Candidate& out);
  Fetch next(Candidate& out);
  bool has_plan() const { return state_ == State::move || resumed_; }
  const RedrivePlan::End* planned_end(uint8_t lane) const;
  bool reaches(const Position& position) const;
  bool is_planned(const Candidate& candidate) const {
    return plan_.covers(candidate.lane->number, candidate.fetched.position);
  }
  bool arrivals_closed() const;
  /// Returns false if the filter does not match, or if the message has no target. It sets facts_.
  bool match(const Candidate& candidate);
  std::string target() const {
    return order_.target.empty() ? std::string(facts_.death.queue) : order_.target;
  }
  uint64_t dealt_with() const { return moved_ + flights_.size() + refused_ + superseded_; }
  void count_match(const Candidate& candidate);
  bool find_some();
  bool give_up_finding();
  std::string why_nothing() const;
  bool move_some();
  std::optional<ReadyRun> take_out(const Candidate& candidate);
  void send(const Candidate& candidate, Flight flight);
  void refused(const std::string& target, DeadLetterResult result);
  std::string why_refused(const std::string& target, DeadLetterResult result) const;
  void stop(RedriveEnd how, std::string reason);
  void conclude();

  const QueueParts parts_;
  const RedriveOrder order_;
  const std::shared_ptr<RedriveProgress> progress_;
  const RedriveEvents events_;
  std::vector<Position> lane_ends_;  // where each lane ended when the redrive started
  const bool resumed_;
  State state_ = State::find;
  bool cancel_waits_ = false;
  MessageFacts facts_{queue_};
  FaultsLeft faults_left_;
  RedrivePlanner planner_;
  RedrivePlan plan_;
  RedriveTargets targets_;  // of a dry run
  RedriveEnd end_ = RedriveEnd::completed;
  std::string reason_;

  // The walk starts at the highest lane. In each lane it visits the fresh messages last.
  size_t lanes_left_ = 0;
  Lane* lane_ = nullptr;
  uint64_t came_back_from_ = 0;  // position_key
  Position fresh_from_;

  uint64_t moved_ = 0;
  uint64_t refused_ = 0, superseded_ = 0;                   // These stay.
  uint64_t dead_again_ = 0;                                 // of those that were moved
  std::map<std::string, DeadLetterResult> closed_targets_;  // They get no further message.
  uint64_t left_ = 0;  // The scan after a restart counts the messages that are still here.
  Pace pace_{queue_, order_.rate};
  const uint32_t convoy_ = new_convoy();
  std::map<uint64_t, Flight> flights_;
  uint64_t flying_bytes_ = 0;
};

}  // namespace tarry
