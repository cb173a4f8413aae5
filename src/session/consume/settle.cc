#include "session/channel.h"
#include "session/connection_impl.h"

namespace tarry {

void Channel::hold(const UnackedRun& one) {
  if (unacked_.push(one)) ++one.queue->uses;
  watch_deadlines(one);
  if (consumer_timeouts_ ||
      one.queue->handle->figures().consumer_timeout_ms.load(std::memory_order_relaxed) != 0) {
    connection_.watch_timeouts(*this, one);
  }
}

void Channel::give_back(const UnackedRun& run, Outcome outcome) {
  if (outcome == Outcome::drop && rejections_ &&
      run.queue->handle->figures().retries_rejected.load(std::memory_order_relaxed) &&
      !rejections_->is_final(run)) [[unlikely]]
    return rejections_->retry(run);
  free_room(run);
  if (outcome == Outcome::ack) {
    acked_ += run.count();
  } else if (outcome == Outcome::reject_requeue || outcome == Outcome::nack_requeue ||
             outcome == Outcome::drop) {
    rejected_ += run.count();
  }
  if (deadlines_) [[unlikely]]
    return deadlines_->settle(run, outcome);
  connection_.queues().settle(*run.queue, outcome, run.settle);
}

inline void Channel::settle_run(const UnackedRun& run, bool owns_use, Outcome outcome) {
  if (tx_ && outcome != Outcome::recovered) {
    if (!owns_use) ++run.queue->uses;
    return hold_settlement({run, outcome});
  }
  give_back(run, outcome);
  if (owns_use) connection_.queues().release(*run.queue);
}

void Channel::settle_through(uint64_t tag, Outcome outcome) {
  constexpr uint64_t kFewDeliveries = 256;
  const auto settle = [this, outcome](const UnackedRun& run, bool whole) {
    settle_run(run, whole, outcome);
  };
  const bool by_the_message = outcome != Outcome::ack || deadlines_;
  Slice trial;
  if (unacked_.count() <= kFewDeliveries || unacked_.reach(tag, by_the_message, trial) == tag)
    return unacked_.take_through(tag, settle);
  connection_.start_job([this, tag, by_the_message, settle](Slice& slice) {
    const uint64_t reached = unacked_.reach(tag, by_the_message, slice);
    unacked_.take_through(reached, settle);
    connection_.touch(*this);
    return reached == tag;
  });
}

/// basic.ack, nack and reject. Under tx they wait for the commit, and are no longer outstanding
/// meanwhile. An unknown tag is refused before anything is settled, as RabbitMQ does for `multiple`
/// too.
void Channel::settle_tag(uint64_t tag, bool multiple, Outcome outcome) {
  connection_.touch(*this);
  if (multiple && tag == 0) return settle_through(delivery_tag_, outcome);
  const bool is_forgiven = tag > 0 && tag <= forgiven_tag_;
  if (multiple && (is_forgiven || unacked_.contains(tag))) return settle_through(tag, outcome);
  const bool known =
      !multiple && unacked_.take_one(tag, [this, outcome](const UnackedRun& run, int entries) {
        if (entries > 0) ++run.queue->uses;
        settle_run(run, entries < 0, outcome);
      });
  if (!known && !is_forgiven && !connection_.blocked().departed()) {
    connection_.fail(this,
                     PeerError::precondition_failed("unknown delivery tag " + std::to_string(tag)));
  }
}

void Channel::take_back(uint64_t tag, Outcome outcome) {
  (void)unacked_.take_one(tag, [this, outcome](const UnackedRun& run, int entries) {
    if (entries > 0) ++run.queue->uses;
    give_back(run, outcome);
    if (entries < 0) connection_.queues().release(*run.queue);
  });
}

void Channel::recover() {
  settle_through(delivery_tag_, Outcome::recovered);
  connection_.touch(*this);
}

void Channel::on(const method::BasicRecover& m) {
  if (!m.requeue) {
    return connection_.fail(nullptr,
                            PeerError::connection(reply::not_implemented, "requeue=false"));
  }
  // Clients take this answer as the boundary between old deliveries and redeliveries.
  connection_.send(number, method::BasicRecoverOk{});
  recover();
}

void Channel::on(const method::BasicRecoverAsync& m) {
  if (!m.requeue) {
    return connection_.fail(nullptr,
                            PeerError::connection(reply::not_implemented, "requeue=false"));
  }
  recover();
}

}  // namespace tarry
