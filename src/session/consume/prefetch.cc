#include "session/channel.h"
#include "session/connection_impl.h"

namespace tarry {

/// AMQP 0-9-1 basic.qos in RabbitMQ's reading: global=false is for consumers made later on this
/// channel, global=true is one limit for all consumers of the channel, at once. The first is kept
/// by the queue, the second here: a consumer under it gets only what it was granted. One without
/// acknowledgements too: it fills nothing up, but waits while the others have the limit full.
void Channel::on(const method::BasicQos& m) {
  if (m.prefetch_size != 0) {
    return connection_.fail(
        nullptr,
        PeerError::connection(reply::not_implemented,
                              "prefetch_size!=0 (" + std::to_string(m.prefetch_size) + ")"));
  }
  if (!m.global && !connection_.qos_is_of_the_channel()) {
    prefetch_ = m.prefetch_count;
  } else {
    const bool was_limited = shared_prefetch_->limit() != 0;
    shared_prefetch_->set_limit(m.prefetch_count);
    if (was_limited != (m.prefetch_count != 0)) limit_consumers(!was_limited);
  }
  figures_->prefetch.store(prefetch_, std::memory_order_relaxed);
  figures_->global_prefetch.store(shared_prefetch_->limit(), std::memory_order_relaxed);
  connection_.touch(*this);
  send_after_jobs(method::BasicQosOk{});
}

void Channel::limit_consumers(bool limited) {
  std::vector<ConsumerId> ids;
  ids.reserve(consumers_.size());
  for (const auto& [tag, consumer] : consumers_) ids.push_back(consumer->id);
  connection_.start_job([this, limited, ids = std::move(ids)](Slice& slice) mutable {
    for (; !ids.empty() && slice.has_room(); ids.pop_back(), slice.spend(Slice::kStepsOfCommand)) {
      Consumer* consumer = connection_.find_consumer(ids.back());
      if (!consumer || !consumer->channel) continue;
      consumer->limited = limited;
      forget_credit(*consumer);
      consumer->queue.handle->set_channel_limited(consumer->id, limited);
    }
    return ids.empty();
  });
}

void Channel::forget_credit(Consumer& consumer) {
  granted_out_ -= std::min<uint64_t>(granted_out_, consumer.granted);
  consumer.granted = 0;
  if (consumer.in_credit_line.is_linked()) waiting_.erase(waiting_.iterator_to(consumer));
}

uint64_t Channel::credit_left() const {
  const uint64_t used = shared_prefetch_->used() + granted_out_, limit = shared_prefetch_->limit();
  return limit - std::min(limit, used);
}

void Channel::credit_wanted(Consumer& consumer) {
  if (!consumer.limited || consumer.in_credit_line.is_linked()) return;
  waiting_.push_back(consumer);
  connection_.touch(*this);  // granted at the turn's end: a queue is in the middle of its work now
}

void Channel::credit_returned(Consumer& consumer, uint32_t count) {
  count = std::min(count, consumer.granted);
  consumer.granted -= count;
  granted_out_ -= std::min<uint64_t>(granted_out_, count);
  connection_.touch(*this);
}

/// First come first served, in equal shares.
void Channel::share_credit() {
  for (int64_t served = 0; !waiting_.empty() && credit_left() > 0; ++served) {
    if (served == kSweptAtOnce) return come_back();
    const uint64_t share = std::max<uint64_t>(1, credit_left() / waiting_.size());
    Consumer& consumer = waiting_.front();
    waiting_.pop_front();
    consumer.granted += static_cast<uint32_t>(share);
    granted_out_ += share;
    consumer.queue.handle->grant(consumer.id, static_cast<uint32_t>(share));
  }
}

}  // namespace tarry
