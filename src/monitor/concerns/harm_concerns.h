#pragma once

#include "monitor/concerns/queue_failures.h"
#include "tarrymq/broker/management/queues.h"
#include "tarrymq/monitor/concerns.h"
#include "tarrymq/monitor/queue_watch.h"

namespace tarry::monitor {

/// Returns the messages that a queue has to deliver, now or after a retry's delay.
uint64_t backlog_of(const QueueNumbers& numbers);

/// One look at a queue. A queue without workers has an empty watch and no harm.
struct WatchedQueue {
  const QueueSummary& queue;
  const QueueFailures& failures;
  const WatchTerms& terms;
  const QueueWatch& watch;
  const Harm& harm;
};

/// Puts into words how the work of a queue waits, fails and is lost.
void find_harm_concerns(const WatchedQueue& one, const TakeConcern& take);

}  // namespace tarry::monitor
