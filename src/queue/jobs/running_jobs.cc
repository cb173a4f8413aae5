#include "queue/jobs/running_jobs.h"

#include <algorithm>
#include <utility>

#include "queue/dead_letters/outgoing_letter.h"

namespace tarry {

bool RunningJobs::companion_is_being_emptied() const {
  return std::ranges::any_of(jobs_, [](const auto& one) { return one->empties_companion(); });
}

CauseTable& RunningJobs::causes() {
  if (!causes_) causes_ = std::make_unique<CauseTable>(queue_.identity.vhost);
  return *causes_;
}

void RunningJobs::start(std::shared_ptr<QueueJob> job) {
  jobs_.push_back(std::move(job));
  queue_.schedule();
}

void RunningJobs::run() {
  // The loop uses an index, because a step may start another job.
  for (size_t i = 0; i < jobs_.size();) {
    const std::shared_ptr<QueueJob> job = jobs_[i];
    const bool waits =
        job->scans() && !job->holds_scan() &&
        std::ranges::any_of(jobs_, [](const auto& other) { return other->holds_scan(); });
    if (waits || !job->step()) {
      ++i;
      continue;
    }
    std::erase(jobs_, job);
  }
}

void RunningJobs::end() {
  for (const auto& job : std::exchange(jobs_, {})) job->queue_gone();
}

void RunningJobs::close() {
  jobs_.clear();
  moves_.clear();
}

uint64_t RunningJobs::begin_move(std::shared_ptr<QueueJob> job, uint8_t lane,
                                 const Position& position) {
  moves_.get()[++last_token_] = {std::move(job), lane, position};
  return last_token_;
}

void RunningJobs::move_done(uint64_t token, DeadLetterResult result) {
  const auto node = moves_.get().extract(token);
  if (!node) return;
  if (queue_.gone()) {
    if (result == DeadLetterResult::stored) answers_.report_drop_when_durable(token);
    return;
  }
  queue_.refresh_time();
  const Move& move = node.mapped();
  if (move.job) return move.job->move_done(token, result);
  drop_source(token, move.lane, move.position);
}

void RunningJobs::drop_source(uint64_t token, uint8_t lane, const Position& position) {
  dead_letters_.end(lanes_.at(lane), {position, 1}, EndCause::moved);
  answers_.report_drop_when_durable(token);
  queue_.schedule();
}

/// A redrive or a move into the trash has one target, so nothing is left to send. The letter is
/// routed nowhere, and only tells the broker who holds the copy.
bool RunningJobs::resume_sole_move(const Origin& origin, std::vector<QueueId> holders) {
  if (!queue_.letter_sink()) return false;
  const uint64_t token = begin_move(nullptr, origin.lane, {origin.segment, origin.ordinal, 0});
  const auto send = [this, origin, token, holders = std::move(holders)] {
    OutgoingLetter out;
    out.letter.reason = DeathReason::rejected;
    out.letter.routing_keys = {""};
    out.letter.origin = origin;
    out.letter.already_in = holders;
    out.send(queue_, token);
  };
  // The source stays until the followers of a new leader have the copy too.
  if (queue_.store.passed(queue_.store.ticket())) {
    send();
  } else {
    queue_.store.when_durable(queue_.while_alive([this, send] {
      if (queue_.letter_sink()) send();
    }));
  }
  return true;
}

}  // namespace tarry
