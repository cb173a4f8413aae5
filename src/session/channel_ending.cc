#include "session/channel_ending.h"

#include <algorithm>

#include "session/connection_impl.h"

namespace tarry {
namespace {

// These include what the queue does. The second cancel may delete it.
constexpr int64_t kCancelSteps = 8, kDeletingCancelSteps = 32;

}  // namespace

/// All consumers go first, so that nothing that goes back is delivered to these channels again.
bool ChannelEnding::operator()(Slice& slice) {
  for (; without_consumers_ < channels_.size();
       ++without_consumers_, slice.spend(Slice::kStepsOfCommand)) {
    if (!slice.has_room() || !end_consumers(*channels_[without_consumers_], slice)) return false;
  }
  for (; without_deliveries_ < channels_.size();
       ++without_deliveries_, slice.spend(Slice::kStepsOfCommand)) {
    if (!slice.has_room() || !give_back(*channels_[without_deliveries_], slice)) return false;
  }
  connection_.queues().flush();
  for (; !cancelled_last_.empty(); cancelled_last_.pop_back(), slice.spend(kDeletingCancelSteps)) {
    if (!slice.has_room()) return false;
    if (ChannelConsumer* consumer = connection_.find_consumer(cancelled_last_.back()))
      cancel(*consumer);
  }
  // After close-ok, other clients must find the messages back in their queues. A shard runs our
  // commands in order, so the answer of one queue is true for all queues of its shard.
  for (const auto& queue : remote_) {
    ++farewell_->left;
    const uint64_t token = connection_.expect_reply(
        [farewell = farewell_](const QueueReply&) { farewell->one_left(); });
    queue->stat(false, connection_.requester(), token);
  }
  return true;
}

bool ChannelEnding::end_consumers(Channel& channel, Slice& slice) {
  // A commit must not store its publishes without the acknowledgements that belong to them.
  const bool settles_in_transaction =
      channel.tx_ && (channel.unacked_.count() > 0 || !channel.tx_->settlements.empty());
  if (!leaves_open_ || settles_in_transaction) {
    channel.stop();
  } else if (channel.rejections_) {
    channel.rejections_->release();
  }
  for (; !channel.consumers_.empty(); slice.spend(kCancelSteps)) {
    if (!slice.has_room()) return false;
    ChannelConsumer& consumer = *channel.consumers_.begin()->second;
    channel.end_consumer(consumer);
    if (consumer.queue.handle->identity.auto_delete) {
      cancelled_last_.push_back(consumer.id);
    } else {
      cancel(consumer);
    }
  }
  return true;
}

/// The connection keeps the consumer until the queue has answered.
void ChannelEnding::cancel(ChannelConsumer& consumer) {
  if (farewell_) {
    consumer.farewell = farewell_;
    ++farewell_->left;
  }
  const uint64_t token =
      connection_.expect_reply([id = consumer.id, connection = &connection_](const QueueReply&) {
        connection->drop_consumer(id);
      });
  connection_.queues().send_rejections(consumer.queue);
  consumer.queue.handle->cancel(consumer.id, connection_.requester(), token);
}

bool ChannelEnding::give_back(Channel& channel, Slice& slice) {
  connection_.touch(channel);
  if (channel.tx_ && !channel.open()) {
    for (auto& held = channel.tx_->settlements; !held.empty();
         held.pop_back(), slice.spend(Slice::kStepsOfCommand)) {
      if (!slice.has_room()) return false;
      channel.unacked_.put_back(held.back().run);
    }
    channel.tx_.reset();
  }
  // The end of a token says nothing against the messages (flow-spec 26).
  const Outcome usual = connection_.token_has_ended() ? Outcome::cut_off
                        : farewell_                   ? Outcome::stopped
                                                      : Outcome::channel_closed;
  const uint64_t reached = channel.unacked_.reach(channel.delivery_tag_, true, slice);
  channel.unacked_.take_through(reached, [&](const UnackedRun& run, bool whole) {
    note_queue(run.queue->handle);
    const auto timeout = channel.timed_out_at_ ? channel.timeout_of(run) : std::nullopt;
    const bool timed_out = timeout && *timeout <= *channel.timed_out_at_;
    // A link that pauses or loses its target must not use up the attempts of a message.
    channel.give_back(run, connection_.login().of_link ? Outcome::put_back
                           : timed_out                 ? Outcome::timed_out
                                                       : usual);
    if (whole) connection_.queues().release(*run.queue);
  });
  // The channel may leave the connection's list before the turn ends, and the totals of closed
  // channels are taken from its figures then.
  channel.publish_figures();
  return channel.unacked_.count() == 0;
}

void ChannelEnding::note_queue(const std::shared_ptr<QueueHandle>& queue) {
  const Shard* shard = &queue->shard();
  if (!farewell_ || shard == &connection_.shard()) return;
  const auto is_there = [shard](const auto& other) { return &other->shard() == shard; };
  if (std::ranges::none_of(remote_, is_there)) remote_.push_back(queue);
}

}  // namespace tarry
