#include "session/channel.h"

#include <utility>

#include "session/connection_impl.h"

namespace tarry {

Channel::Channel(ConnectionImpl& connection, uint16_t n, uint32_t s)
    : number(n), serial(s), connection_(connection), figures_(std::make_shared<ChannelFigures>(n)) {
  figures_->active_at_ns.store(connection_.shard().now().ns, std::memory_order_relaxed);
  unacked_.belong_to(connection_.figures().info.vhost);
}

Channel::~Channel() = default;

void Channel::on_method(const Method& m) {
  std::visit(
      [this](const auto& known) {
        if constexpr (requires { on(known); }) {
          on(known);
        } else {  // only a server sends these
          connection_.fail(nullptr, PeerError::connection(
                                        reply::command_invalid,
                                        "unexpected method " + method_name(connection_.method()) +
                                            " on channel " + std::to_string(number)));
        }
      },
      m);
}

/// AMQP 0-9-1 channel.flow: active=false stops deliveries on this channel (RabbitMQ refuses it with
/// 540; decided here to honour it, as the specification asks).
void Channel::on(const method::ChannelFlow& m) {
  flow_active_ = m.active;
  figures_->flow_active.store(m.active, std::memory_order_relaxed);
  pause_consumers();
  if (!pause_sweep_.finished()) {
    connection_.start_job([this](Slice& slice) {
      for (; !pause_sweep_.finished() && slice.has_room(); slice.spend(kStepsOfSweep))
        pause_consumers();
      return pause_sweep_.finished();
    });
  }
  send_after_jobs(method::ChannelFlowOk{m.active});
}

void Channel::on(const method::ChannelFlowOk&) {}  // nobody asked, and it does no harm

void Channel::on(const method::BasicCancelOk&) {}  // the answer to a basic.cancel of ours

/// Obsolete; RabbitMQ and old clients agree on ticket 1.
void Channel::on(const method::AccessRequest&) {
  connection_.send(number, method::AccessRequestOk{1});
}

void Channel::stop() {
  if (closing_) return;
  if (rejections_) rejections_->release();
  closing_ = true;
  (void)std::exchange(content_, {});  // an assignment would keep the buffers
  if (std::exchange(waits_for_writes_, false)) connection_.end_wait();
  connection_.owed().forget(owed_);
  replies_.reset();
  pace_.reset();
  if (unproven_) stop_input_for_returns(false);
  unproven_.reset();
  if (!tx_) return;
  if (std::exchange(tx_->publishing, false)) connection_.set_committer(nullptr);
  if (std::exchange(tx_->committing, false)) connection_.end_wait();
  tx_->read_again.reset();
}

void Channel::come_back() {
  if (std::exchange(coming_back_, true)) return;
  connection_.shard().post_slice(while_open([this] {
    coming_back_ = false;
    connection_.shard().spend(kStepsOfSweep);
    connection_.touch(*this);
  }));
}

void Channel::end_turn() {
  touched_ = false;
  routes_.flush_counts();
  if (!closing_ && !connection_.released()) {
    pause_consumers();
    if (!waiting_.empty()) share_credit();
    check_transaction_memory();
    continue_commit();
    if (unproven_) release_proven();
    if (!pace_ || !pace_->holds(connection_.shard().steady_now())) flush_confirms();
  }
  publish_figures();
}

void Channel::publish_figures() {
  const auto relaxed = std::memory_order_relaxed;
  ChannelFigures& f = *figures_;
  f.consumers.store(static_cast<uint32_t>(consumers_.size()), relaxed);
  f.unacked.store(unacked_.count(), relaxed);
  f.unconfirmed.store(confirms_ ? confirms_->outstanding() : 0, relaxed);
  f.uncommitted.store(tx_ ? tx_->publishes.count() : 0, relaxed);
  f.uncommitted_acks.store(tx_ ? tx_->settled_deliveries : 0, relaxed);
  f.published.store(published_, relaxed);
  f.published_with_confirm.store(confirms_ ? confirms_->next_number() - 1 : 0, relaxed);
  f.confirmed.store(confirmed_, relaxed);
  f.returned.store(returned_, relaxed);
  f.unroutable.store(unroutable_, relaxed);
  f.delivered.store(delivered_, relaxed);
  f.delivered_no_ack.store(delivered_no_ack_, relaxed);
  f.got.store(got_, relaxed);
  f.got_no_ack.store(got_no_ack_, relaxed);
  f.got_empty.store(got_empty_, relaxed);
  f.redelivered.store(redelivered_, relaxed);
  f.acked.store(acked_, relaxed);
  f.rejected.store(rejected_, relaxed);
  f.active_at_ns.store(connection_.shard().now().ns, relaxed);
}

}  // namespace tarry
