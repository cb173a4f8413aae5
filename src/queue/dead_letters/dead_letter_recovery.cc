// How the dead-letter stage takes up the letters that a start finds in the logs.
#include <utility>

#include "queue/dead_letters/dead_letter_stage.h"
#include "queue/ready/delivery_end.h"

namespace tarry {

void DeadLetterStage::recover_held(uint8_t lane, const RecoveredDying& dying) {
  if ((dying.reason & kDiscardedBit) == 0) return held_.add_recovered(lane, dying);
  const auto reason = static_cast<DeathReason>(dying.reason & ~kDiscardedBit);
  // The counters begin anew, and a dropped message also counts in the run that finishes its move.
  if (!is_removal(reason)) queue_.counts.add(Figure::dropped, reason);
  to_trash_.add_to_backlog({lane, dying.position, reason, dying.delivery_count, false, true, true,
                            is_removal(reason) ? dying.died_ms : 0});
}

std::optional<HeldLetters::Letter> DeadLetterStage::claim_recovered(uint8_t lane,
                                                                    const Position& position) {
  const auto letter = to_trash_.take(lane, position);
  if (letter) to_trash_.leave();
  return letter ? letter : held_.take(lane, position);
}

void DeadLetterStage::recover_refused(uint8_t lane, MessageLog& log) {
  // A crash may have lost the dying event of a refused publish. The event is written again before
  // the broker closes the record's origin, as it does for any source that does not exist.
  constexpr auto kReason = static_cast<uint8_t>(DeathReason::maxlen);
  for (const RecoveredOrigin& found : log.recovered_origins()) {
    if (found.origin.queue != QueueId{} || !log.take_fresh(found.position, found.origin.body_bytes))
      continue;
    log.mark_dying(found.position, {kReason, 0, queue_.now_ms(), {}});
    held_.add_recovered(lane,
                        {found.position, kReason, 0, queue_.now_ms(), found.origin.body_bytes});
  }
}

bool DeadLetterStage::resume_move(Lane& lane, const Position& position,
                                  const std::optional<HeldLetters::Letter>& logged,
                                  std::vector<QueueId> holders) {
  const bool has_exchange =
      (queue_.settings().dead_letter_exchange || queue_.serves_delayed_exchange()) &&
      !(logged && logged->discarded);
  if (!has_exchange || !queue_.letter_sink()) {
    lane.settle({position, 1}, EndCause::moved);
    return false;
  }
  // The ticket waits until the followers of a new leader have the copies too.
  push_dying({.lane = lane.number,
              .run = {position, 1},
              .reason = logged ? logged->reason : DeathReason::rejected,
              .delivery_count = logged ? logged->delivery_count : 0,
              .holders = std::move(holders),
              .guessed = !logged,
              .logged = logged.has_value(),
              .ticket = queue_.store.ticket()});
  queue_.schedule();
  return true;
}

/// The reason is not on the disk, so it is derived from the record and the settings.
void DeadLetterStage::guess_death(DyingRun& dying, const Fetched& fetched) const {
  if (queue_.now_ms() >= queue_.expires_ms(fetched)) {
    dying.reason = DeathReason::expired;
    dying.delivery_count = lanes_.at(dying.lane).last_shown(fetched.position, fetched.counter);
    return;
  }
  const DeliveryEnd end{.counter = fetched.counter,
                        .spared = lanes_.at(dying.lane).spared(fetched.position, fetched.counter)};
  if (is_at_limit(queue_.settings(), end)) dying.reason = DeathReason::delivery_limit;
  dying.delivery_count = queue_.counts_deliveries() ? end.earlier_failures() : 0;
}

}  // namespace tarry
