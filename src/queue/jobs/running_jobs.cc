#include "queue/jobs/running_jobs.h"

#include <algorithm>
#include <utility>

#include "queue/dead_letters/outgoing_letter.h"

namespace tarry {

bool Errands::companion_is_being_emptied() const {
  return std::ranges::any_of(errands_, [](const auto& one) { return one->empties_companion(); });
}

void Errands::start(std::shared_ptr<QueueErrand> errand) {
  errands_.push_back(std::move(errand));
  queue_.schedule();
}

void Errands::run() {
  // The loop uses an index, because a step may start another errand.
  for (size_t i = 0; i < errands_.size();) {
    const std::shared_ptr<QueueErrand> errand = errands_[i];
    const bool waits =
        errand->scans() && !errand->holds_scan() &&
        std::ranges::any_of(errands_, [](const auto& other) { return other->holds_scan(); });
    if (waits || !errand->step()) {
      ++i;
      continue;
    }
    std::erase(errands_, errand);
  }
}

void Errands::end() {
  for (const auto& errand : std::exchange(errands_, {})) errand->queue_gone();
}

void Errands::close() {
  errands_.clear();
  moves_.clear();
}

uint64_t Errands::begin_move(std::shared_ptr<QueueErrand> errand, uint8_t lane,
                             const Position& position) {
  moves_.get()[++last_token_] = {std::move(errand), lane, position};
  return last_token_;
}

void Errands::move_done(uint64_t token, DeadLetterResult result) {
  const auto node = moves_.get().extract(token);
  if (!node) return;
  if (queue_.gone()) {
    if (result == DeadLetterResult::stored) answers_.report_drop_when_durable(token);
    return;
  }
  queue_.refresh_time();
  const Move& move = node.mapped();
  if (move.errand) return move.errand->move_done(token, result);
  drop_source(token, move.lane, move.position);
}

void Errands::drop_source(uint64_t token, uint8_t lane, const Position& position) {
  lanes_.at(lane).log->settle({position, 1});
  answers_.report_drop_when_durable(token);
  queue_.schedule();
}

/// A redrive has one target, so nothing is left to send. The letter is routed nowhere, and only
/// tells the broker who holds the copy.
bool Errands::resume_redrive_move(const Origin& origin, std::vector<QueueId> holders) {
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
