#include "queue/queue_recovery.h"

#include <algorithm>

#include "queue/jobs/waiting_action.h"

namespace tarry {
namespace {

void recover_lane(const QueueParts& parts, uint8_t number, std::unique_ptr<MessageLog> opened) {
  MessageLog& log = *opened;
  for (const RecoveredPark& park : log.recovered_parked()) parts.waiting.recover(number, park);
  parts.dead_letters.recover_refused(number, log);
  const std::vector<ParkedBatch> batches = log.recovered_batches();
  log.forget_recovered();
  if (log.segment_count() == 0) return;
  // The first request after a start may come before the first turn.
  if (parts.queue.is_trash())
    parts.queue.trashes()->report(parts.queue.id, number,
                                  {log.fresh_count(), FailureLog(log).held_bytes()});
  parts.lanes.adopt_recovered(number, std::move(opened));
  for (const ParkedBatch& batch : batches) parts.waiting.recover_batch(number, batch);
}

}  // namespace

void recover_queue(const QueueParts& parts, Backlog& backlog,
                   std::vector<std::pair<Origin, QueueId>>& origins) {
  parts.queue.refresh_time();
  backlog.begin_recovery();
  for (uint16_t priority = 0; priority <= parts.queue.identity.max_priority; ++priority) {
    const auto number = static_cast<uint8_t>(priority);
    auto log = parts.lanes.recover_log(
        number, [&waiting = parts.waiting](const auto& park) { waiting.count_in_batch(park); },
        [&](const RecoveredDying& dying) { parts.dead_letters.recover_held(number, dying); });
    if (!log) return;  // Store::unopened_log() says why, and the start is refused.
    for (const RecoveredOrigin& found : (*log)->recovered_origins())
      origins.emplace_back(found.origin, parts.queue.id);
    backlog.recover(**log);
    recover_lane(parts, number, std::move(*log));
  }
  backlog.end_recovery();
}

bool finish_interrupted_move(const QueueParts& parts, const Origin& origin,
                             std::vector<QueueId> holders) {
  const Position position{origin.segment, origin.ordinal, 0};
  Lane* lane = parts.lanes.find_live(origin.lane, position);
  if (parts.queue.gone() || !lane) return false;
  parts.queue.refresh_time();
  // Recovery has found the message dying, fresh or waiting. It has to leave that place.
  const auto logged = parts.dead_letters.claim_recovered(origin.lane, position);
  if (!logged && !lane->take(position, origin.body_bytes)) {
    lane->log->take_back(position);
    parts.waiting.mark_moving(origin.lane, position);
    tidy_waiting(parts);
  }
  // A message of a delayed exchange also has no hops, but it may have several targets. A dead
  // letter keeps its hops when it leaves a trash.
  if ((origin.sole && !parts.queue.serves_delayed_exchange()) || parts.queue.is_trash() ||
      std::ranges::any_of(holders, is_trash_id))
    return parts.jobs.resume_sole_move(origin, std::move(holders));
  return parts.dead_letters.resume_move(*lane, position, logged, std::move(holders));
}

}  // namespace tarry
