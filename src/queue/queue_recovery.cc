// What a queue finds on the disk at startup.

#include <algorithm>

#include "queue/awake_queue.h"
#include "queue/jobs/waiting_action.h"
#include "tarrymq/storage/store.h"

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

/// Opens a stored queue's logs at startup and hands their contents to the parts. For each move into
/// the queue that may be unfinished, it adds the origin and the queue's id to `origins`.
void AwakeQueue::recover(std::vector<std::pair<Origin, QueueId>>& origins) {
  queue_.refresh_time();
  backlog_.begin_recovery();
  std::vector<uint8_t> numbers =
      queue_.store.store().further_lanes(queue_.id, lanes_.last_number());
  numbers.insert(numbers.begin(), 0);
  for (const uint8_t number : numbers) {
    auto log = lanes_.recover_log(
        number, [this](const auto& park) { waiting_.count_in_batch(park); },
        [&](const RecoveredDying& dying) { dead_letters_.recover_held(number, dying); });
    if (!log) return;  // Store::unopened_log() says why, and the start is refused.
    std::vector<RecoveredOrigin> imports;
    for (const RecoveredOrigin& found : (*log)->recovered_origins()) {
      if (ImportMark::is_in(found.origin)) {
        imports.push_back(found);
      } else {
        origins.emplace_back(found.origin, queue_.id);
      }
    }
    backlog_.recover(**log);
    recover_lane(parts(), number, std::move(*log));
    for (const RecoveredOrigin& found : imports) intake_.recover_import(number, found);
  }
  backlog_.end_recovery();
}

/// Finishes a move out of this queue whose copy recovery has found in `holders`
/// (docs/internals/crash-safety.md). Returns false if nothing is left to do for it.
bool AwakeQueue::finish_move(const Origin& origin, std::vector<QueueId> holders) {
  const Position position{origin.segment, origin.ordinal, 0};
  Lane* lane = lanes_.find_live(origin.lane, position);
  if (queue_.gone() || !lane) return false;
  queue_.refresh_time();
  // Recovery has found the message dying, fresh or waiting. It has to leave that place.
  const auto logged = dead_letters_.claim_recovered(origin.lane, position);
  if (!logged && !lane->take(position, origin.body_bytes)) {
    lane->log->take_back(position);
    waiting_.mark_moving(origin.lane, position);
    tidy_waiting(parts());
  }
  // A message of a delayed exchange also has no hops, but it may have several targets. A dead
  // letter keeps its hops when it leaves a trash.
  if ((origin.sole && !queue_.serves_delayed_exchange()) || origin.to_outbox || queue_.is_trash() ||
      std::ranges::any_of(holders, is_trash_id))
    return jobs_.resume_sole_move(origin, std::move(holders));
  return dead_letters_.resume_move(*lane, position, logged, std::move(holders));
}

}  // namespace tarry
