// Delivery acknowledgement timeout (x-consumer-timeout of the queue, or of the consumer, which goes
// first; retry-spec 12): the channel is closed with 406.
#include "session/channel.h"
#include "session/connection_impl.h"

namespace tarry {

uint64_t Channel::timeout_ms_of(const UnackedRun& run) const {
  if (consumer_timeouts_ && run.settle.consumer.value != 0) {
    const Consumer* consumer = connection_.find_consumer(run.settle.consumer);
    if (consumer && consumer->timeout_ms) return *consumer->timeout_ms;
  }
  return run.queue->handle->figures().consumer_timeout_ms.load(std::memory_order_relaxed);
}

std::optional<SteadyTime> Channel::timeout_of(const UnackedRun& run) const {
  const uint64_t timeout_ms = timeout_ms_of(run);
  constexpr uint64_t kLongestMs = 365ull * 24 * 3600 * 1000;  // longer is never
  if (timeout_ms == 0 || timeout_ms > kLongestMs) return std::nullopt;
  // A run may hold deliveries that are younger than its first: never early for any of them.
  return SteadyTime{run.since.ns + Unacked::kSameTimeNs}.plus_ms(static_cast<int64_t>(timeout_ms));
}

std::optional<SteadyTime> Channel::next_timeout() const {
  std::optional<SteadyTime> next;
  unacked_.each([this, &next](const UnackedRun& run) {
    const auto at = timeout_of(run);
    if (at && (!next || *at < *next)) next = at;
  });
  return next;
}

void Channel::check_timeouts(SteadyTime now) {
  uint64_t used_ms = 0;
  unacked_.each([&](const UnackedRun& run) {
    const auto at = timeout_of(run);
    if (at && *at <= now) used_ms = timeout_ms_of(run);
  });
  if (used_ms == 0) return;
  timed_out_at_ = now;
  connection_.fail(this,
                   PeerError::precondition_failed(
                       "delivery acknowledgement on channel " + std::to_string(number) +
                       " timed out. Timeout value used: " + std::to_string(used_ms) +
                       " ms. It is set by x-consumer-timeout or by a policy's consumer-timeout"),
                   0);
}

void ConnectionImpl::watch_timeouts(const Channel& c, const UnackedRun& run) {
  if (const auto at = c.timeout_of(run)) check_timeouts_by(*at);
}

void ConnectionImpl::check_timeouts_by(SteadyTime at) {
  if (!timeouts_.scheduled() || at < timeouts_.due()) timeouts_.schedule_at(at);
}

/// Looks at what is out, closes what is due, and comes back for the next; at most once a second.
void ConnectionImpl::check_timeouts() {
  constexpr size_t kRunsPerStep = 32;
  start_job([this, numbers = channels_.numbers()](Slice& slice) mutable {
    const SteadyTime now = shard().steady_now();
    for (; !numbers.empty() && slice.has_room();
         numbers.pop_back(), slice.spend(Slice::kStepsOfCommand)) {
      Channel* c = channel(numbers.back());
      if (!c || !c->open()) continue;
      slice.spend(static_cast<int64_t>(c->unacked_.run_count() / kRunsPerStep));
      if (c != committer_) c->check_timeouts(now);
      const auto at = c->open() ? c->next_timeout() : std::nullopt;
      if (at) check_timeouts_by(std::max(*at, now.plus_ms(1'000)));
    }
    return numbers.empty();
  });
}

}  // namespace tarry
