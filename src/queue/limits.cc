// max-length and max-length-bytes (retry-rules 25).
#include <algorithm>
#include <utility>

#include "queue/queue_actor.h"
#include "queue/queue_shard_impl.h"

namespace tarry {

uint64_t QueueActor::unpaced() const {
  uint64_t sum = 0;
  for (const auto& lane : lanes_) sum += lane ? lane->unpaced() : 0;
  return sum;
}

uint64_t QueueActor::unpaced_bytes() const {
  uint64_t sum = 0;
  for (const auto& lane : lanes_) sum += lane ? lane->unpaced_bytes() : 0;
  return sum;
}

bool QueueActor::would_overflow(uint64_t body_bytes) const {
  return (settings_.max_length && unpaced() + 1 > *settings_.max_length) ||
         (settings_.max_length_bytes && unpaced_bytes() + body_bytes > *settings_.max_length_bytes);
}

bool QueueActor::over_limit() const {
  return (settings_.max_length && unpaced() > *settings_.max_length) ||
         (settings_.max_length_bytes && unpaced_bytes() > *settings_.max_length_bytes);
}

/// `passes_on`: it is taken all the same, to die here at once.
bool QueueActor::refuse_if_full(const PublishRequest& request, bool& passes_on) {
  if (!would_overflow(request.body.size())) return false;
  // What a consumer takes at this turn's end is not in the way.
  if (Consumer* consumer = consumers_.next(); consumer && consumer->capacity() > unpaced()) {
    return false;
  }
  bool owes_barrier = false;
  // A redriven message needs no dead letter, because its source keeps it (retry-rules 38).
  const bool redriven = request.origin && request.origin->sole;
  if (settings_.overflow == Overflow::reject_publish_dlx && !redriven) {
    // Were a dead letter refused, its source might send it once more, after a crash or because it
    // holds it (retry-rules 41), and what it dies to here would have it twice.
    passes_on = request.origin && settings_.dead_letter_exchange && sink_of_letters();
    if (passes_on) return false;
    owes_barrier = dead_letter_refused(request) && request.persistent && identity_.durable;
  }
  if (request.publish_number != 0)
    add_confirm(owes_barrier ? next_durable_.confirms : confirms_, request, true);
  schedule();
  return true;
}

void QueueActor::enforce_limits() {
  if (!limited_ || rejecting_ || consumers_.next()) return;
  while (over_limit()) {  // what makes room or reads wakes us
    const uint64_t bytes_before = unpaced_bytes();
    if (!death_room()) {
      const uint64_t count = std::exchange(arrivals_, 0);
      return home_.impl().gate.slow_down(count,
                                         count * bytes_before / std::max<uint64_t>(unpaced(), 1));
    }
    if (!may_step() || drop_victim() != Fetch::ok) return;
    count_steps(1, bytes_before - unpaced_bytes());
  }
}

Fetch QueueActor::drop_victim() {
  // The lowest priority that has anything but due returns; its requeued runs are older than what is
  // behind the cursor.
  for (auto& lane : lanes_) {
    if (!lane) continue;
    if (lane->requeued_comes_first()) {
      const RequeuedRuns::Entry entry = lane->requeued.front();
      (void)lane->requeued.take_front(std::nullopt);  // sums are estimates within a run
      lane->log->take_back(entry.run.first);
      kill(*lane, {entry.run.first, 1}, DeathReason::maxlen,
           last_shown(*lane, entry.run.first, entry.counter));
      return Fetch::ok;
    }
    if (lane->log->fresh_count() == 0) continue;
    Fetched fetched;
    const Fetch fetch = lane->log->peek(fetched);
    if (fetch != Fetch::ok) return fetch;
    lane->log->take();
    kill(*lane, {fetched.position, 1}, DeathReason::maxlen,
         last_shown(*lane, fetched.position, fetched.counter));
    return Fetch::ok;
  }
  for (auto& lane : lanes_) {
    if (!lane || lane->returns.empty()) continue;
    const DueReturns::Entry entry = lane->returns.front();
    lane->returns.take_front();
    lane->log->take_back(entry.position);
    kill(*lane, {entry.position, 1}, DeathReason::maxlen,
         last_shown(*lane, entry.position, entry.counter));
    return Fetch::ok;
  }
  return Fetch::none;
}

}  // namespace tarry
