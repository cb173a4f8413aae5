#include "session/rights_sweep.h"

#include "session/connection_impl.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

RightsSweep::RightsSweep(ConnectionImpl& connection)
    : connection_(connection), channels_(connection.channel_numbers()) {}

void RightsSweep::start(ConnectionImpl& connection) {
  // A link checks its owner's rights itself, and then says why it is down.
  if (!connection.running() || connection.login().of_link) return;
  if (const auto allowed = connection.vhost().may_stay(connection.actor()); !allowed)
    return connection.close(reply::connection_forced, allowed.error().text);
  connection.start_job(RightsSweep(connection));
}

bool RightsSweep::operator()(Slice& slice) {
  for (; connection_.running(); slice.spend(Slice::kStepsOfCommand)) {
    if (!slice.has_room()) return false;
    if (!consumers_.empty()) {
      if (ChannelConsumer* consumer = connection_.find_consumer(consumers_.back()))
        cancel_unless_allowed(*consumer);
      consumers_.pop_back();
    } else if (!channels_.empty()) {
      if (Channel* channel = connection_.channel(channels_.back())) {
        channel->routes_.clear(0);
        for (const auto& [tag, consumer] : channel->consumers()) consumers_.push_back(consumer->id);
      }
      channels_.pop_back();
    } else {
      break;
    }
  }
  return true;
}

/// The client may still settle what the consumer has received.
void RightsSweep::cancel_unless_allowed(ChannelConsumer& consumer) {
  Channel* channel = consumer.channel;
  if (channel == nullptr || !channel->open()) return;
  const auto queue = consumer.queue.handle;
  const PeerError error =
      connection_.vhost().open_queue(connection_.actor(), queue->identity.name).error();
  if (error.code != reply::access_refused) return;
  // The client still waits for the answer to its basic.consume.
  if (!consumer.running) return connection_.fail(channel, error, method_id::basic_consume);
  log_for("session")->warn("{}: a consumer was cancelled because its rights have changed: {}",
                           connection_.name(), error.text);
  if (connection_.client_takes_cancel())
    connection_.send(channel->number, method::BasicCancel{consumer.tag, true});
  channel->end_consumer(consumer);
  connection_.queues().flush();
  const auto drop = [connection = &connection_, id = consumer.id](const QueueReply&) {
    connection->drop_consumer(id);
  };
  queue->cancel(consumer.id, connection_.requester(), connection_.expect_reply(drop));
}

}  // namespace tarry
