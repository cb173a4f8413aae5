#include "queue/consumers/late_acks.h"

#include "queue/flow/flow.h"
#include "tarrymq/runtime/throttled_log.h"

namespace tarry {

void acknowledge_late(const QueueParts& parts, Withdrawals& withdrawals,
                      const SettleRun& delivery) {
  QueueContext& queue = parts.queue;
  queue.counts.add(Figure::acked);
  queue.counts.add(Figure::acked_manually);
  thread_local ThrottledLog log("queue");
  log.warn(queue.label() +
               " has a job that was acknowledged after its deadline, and so may have run twice; "
               "raise the deadline, or let the worker extend it",
           queue.identity.vhost);
  const Position& position = delivery.run.first;
  const Lane* lane = parts.lanes.find_live(delivery.lane, position);
  if (!lane || lane->log->state_of(position) == RecordState::ended) return;
  const uint64_t message = message_id(delivery.lane, position);
  if (queue.flow) queue.flow->note_late_success(message);
  withdrawals.withdraw(message, static_cast<uint32_t>(delivery.body_bytes), false);
}

}  // namespace tarry
