// The consumer timeout (retry-spec 12). That of a consumer goes before that of its queue.
#include <set>

#include "session/channel.h"
#include "session/connection_impl.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/throttled_log.h"

namespace tarry {
namespace {

/// The connection keeps the consumer until the queue has answered.
void cancel_late_consumer(ConnectionImpl& connection, const ChannelConsumer& consumer) {
  const QueueIdentity& queue = consumer.queue.handle->identity;
  thread_local ThrottledLog log("session");
  log.warn(
      fmt::format("{}: consumer '{}' of queue '{}' has exceeded the consumer timeout, so it is "
                  "cancelled and its late deliveries go back to the queue",
                  connection.name(), consumer.tag, queue.name),
      queue.vhost);
  connection.queues().flush();
  const uint64_t token = connection.expect_reply(
      [&connection, id = consumer.id](const QueueReply&) { connection.drop_consumer(id); });
  consumer.queue.handle->cancel(consumer.id, connection.requester(), token);
}

}  // namespace

uint64_t Channel::timeout_ms_of(const UnackedRun& run) const {
  if (consumer_timeouts_ && run.settle.consumer.value != 0) {
    const Consumer* consumer = connection_.find_consumer(run.settle.consumer);
    if (consumer && consumer->timeout_ms) return *consumer->timeout_ms;
    if (timeouts_of_cancelled_.contains(run.settle.consumer))
      return timeouts_of_cancelled_.view().at(run.settle.consumer);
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

bool Channel::check_timeouts(SteadyTime now) {
  constexpr size_t kTimedOutAtOnce = 1024;
  const bool may_cancel = connection_.client_takes_cancel() && !connection_.login().of_link;
  uint64_t used_ms = 0;
  std::vector<uint64_t> tags;
  std::set<ConsumerId> holders, late;
  unacked_.each([&](const UnackedRun& run) {
    const ConsumerId consumer = run.settle.consumer;
    if (timeouts_of_cancelled_.contains(consumer)) holders.insert(consumer);
    if (const auto at = timeout_of(run); !at || now < *at) return;
    if (!may_cancel || consumer == ConsumerId{} ||
        run.queue->handle->identity.type != QueueType::quorum)
      used_ms = timeout_ms_of(run);
    late.insert(consumer);
    for (uint64_t tag = run.first_tag; tag < run.end_tag() && tags.size() < kTimedOutAtOnce; ++tag)
      tags.push_back(tag);
  });
  if (used_ms != 0) {
    timed_out_at_ = now;
    connection_.fail(this,
                     PeerError::precondition_failed(
                         "delivery acknowledgement on channel " + std::to_string(number) +
                         " timed out. Timeout value used: " + std::to_string(used_ms) +
                         " ms. It is set by x-consumer-timeout or by a policy's consumer-timeout"),
                     0);
    return true;
  }
  if (!timeouts_of_cancelled_.empty())
    std::erase_if(timeouts_of_cancelled_.get(),
                  [&](const auto& one) { return !holders.contains(one.first); });
  // The consumers go first, or they would get their messages again.
  for (const ConsumerId id : late) {
    Consumer* consumer = connection_.find_consumer(id);
    if (!consumer || !consumer->channel) continue;
    if (consumer->timeout_ms) timeouts_of_cancelled_.get()[id] = *consumer->timeout_ms;
    connection_.send(number, method::BasicCancel{consumer->tag, true});
    end_consumer(*consumer);
    cancel_late_consumer(connection_, *consumer);
  }
  for (const uint64_t tag : tags) take_back(tag, Outcome::timed_out);
  if (tags.empty()) return true;
  forgiven_tag_ = std::max(forgiven_tag_, tags.back());
  connection_.touch(*this);
  return tags.size() < kTimedOutAtOnce;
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
      const bool is_done = c == committer_ || c->check_timeouts(now);
      const auto at = c->open() ? c->next_timeout() : std::nullopt;
      if (at) check_timeouts_by(std::max(*at, now.plus_ms(is_done ? 1'000 : 1)));
    }
    return numbers.empty();
  });
}

}  // namespace tarry
