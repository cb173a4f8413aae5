#include "session/channel.h"
#include "session/connection_impl.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/runtime/random.h"
#include "tarrymq/runtime/retry_names.h"
#include "tarrymq/runtime/utf8.h"

namespace tarry {
namespace {

/// Uses what the client calls itself, or else its address. A generated tag would add nothing.
std::string consumer_name(const ConnectionImpl& connection, const std::string& tag) {
  constexpr size_t kPartBytesMax = 64;
  std::string_view client = connection.login().client;
  if (client.empty())
    client = std::string_view(connection.name()).substr(0, connection.name().find(' '));
  std::string name(utf8_prefix(client, kPartBytesMax));
  if (!tag.starts_with("amq.ctag-") && !tag.starts_with("ctag"))
    name.append(" (").append(utf8_prefix(tag, kPartBytesMax / 2)).append(")");
  return name;
}

}  // namespace

void Channel::on(const method::BasicConsume& m) {
  std::string name;
  if (!resolve_queue(m.queue, name)) return;
  auto bad_argument = [this, &name](const FieldView& field, const char* allowed) {
    const FieldValue value = field_value(field);
    connection_.fail(
        this,
        PeerError::precondition_failed(
            "invalid arg '" + std::string(field.name) + "' for queue '" + name + "' in vhost '" +
            connection_.vhost().name() + "': the consumer gave the value '" + value.to_text() +
            "' of type '" + std::string(value.type_name()) + "', expected " + allowed));
  };
  int32_t priority = 0;
  if (auto field = find_field(m.arguments, "x-priority")) {
    auto value = field_integer(*field);
    if (!value) return bad_argument(*field, "an integer");
    priority = static_cast<int32_t>(std::clamp<int64_t>(*value, INT32_MIN, INT32_MAX));
  }
  std::optional<uint64_t> timeout_ms;
  if (auto field = find_field(m.arguments, "x-consumer-timeout")) {
    auto value = field_integer(*field);
    if (!value || *value < 0)
      return bad_argument(*field, "an integer of at least 0 (milliseconds)");
    timeout_ms = static_cast<uint64_t>(*value);
  }
  bool wants_receipts = false;
  if (auto field = find_field(m.arguments, kReceiptsArgument)) {
    const auto value = field_value(*field).boolean();
    if (!value) return bad_argument(*field, "a boolean");
    wants_receipts = *value;
  }
  std::string tag =
      m.consumer_tag.empty() ? "amq.ctag-" + random_name(22) : std::string(m.consumer_tag);
  if (consumers_.contains(tag) || (replies_ && replies_->tag == tag)) {
    return connection_.fail(
        nullptr,
        PeerError::connection(reply::not_allowed, "attempt to reuse consumer tag '" + tag + "'"));
  }
  if (is_reply_name(name)) return consume_replies(m, name, std::move(tag));
  if (connection_.blocked().departed()) return;
  auto queue = connection_.vhost().open_queue(connection_.actor(), name);
  if (!queue) return connection_.fail(this, queue.error());

  if (!connection_.memory().admit_another("consumer", connection_.consumer_count())) return;
  Consumer& consumer = connection_.add_consumer(*this, tag, *queue);
  consumers_.emplace(tag, &consumer);
  consumer.no_ack = m.no_ack;
  consumer.identifies = connection_.login().of_link && find_field(m.arguments, kIdentifyArgument);
  consumer.wants_receipts = wants_receipts;
  consumer.timeout_ms = timeout_ms;
  consumer_timeouts_ = consumer_timeouts_ || timeout_ms;
  consumer.limited = shared_prefetch_->limit() != 0;
  const bool is_stream = (*queue)->identity.type == QueueType::stream;  // It checks the rest.
  ConsumeRequest request;
  request.consumer = consumer.id;
  request.tag = tag;
  request.from = connection_.requester();
  request.channel = number;
  request.no_ack = m.no_ack;
  request.wants_receipts = wants_receipts;
  request.exclusive = m.exclusive;
  request.priority = priority;
  request.prefetch = m.no_ack && !is_stream ? 0 : prefetch_;
  if (is_stream && connection_.qos_is_of_the_channel()) {
    request.prefetch =
        shared_prefetch_->limit();  // This client cannot ask for a prefetch of its own.
    consumer.limited = false;
  }
  request.channel_limited = consumer.limited;
  request.shared_prefetch = shared_prefetch_;
  constexpr size_t kEmptyTable = 4;
  if (m.arguments.size() > kEmptyTable &&
      (m.arguments.size() <= kShownArgumentBytesMax || is_stream))
    request.arguments = as_text(m.arguments);
  request.description = connection_.name() + " (" + std::to_string(number) + ")";
  request.name = consumer_name(connection_, tag);
  request.host = connection_.login().address;
  connection_.queues().flush();
  const uint64_t token = connection_.expect_reply(
      *this, true,
      [id = consumer.id, no_wait = m.no_wait](Channel* channel, const QueueReply& reply) {
        if (channel) channel->consume_answered(id, reply, no_wait);
      });
  (*queue)->consume(std::move(request), token);
}

void Channel::consume_answered(ConsumerId id, const QueueReply& reply, bool no_wait) {
  Consumer* consumer = connection_.find_consumer(id);
  if (!consumer || consumer->channel != this) return;
  if (reply.error) {
    end_consumer(*consumer);
    connection_.drop_consumer(id);
    return connection_.fail(this, *reply.error, method_id::basic_consume);
  }
  consumer->running = true;
  pause_consumer(*consumer);
  if (!no_wait) connection_.send(number, method::BasicConsumeOk{consumer->tag});
  connection_.touch(*this);
}

void Channel::on(const method::BasicCancel& m) {
  auto it = consumers_.find(std::string(m.consumer_tag));
  if (it == consumers_.end()) {
    if (replies_ && replies_->tag == m.consumer_tag) replies_.reset();
    if (!m.no_wait) connection_.send(number, method::BasicCancelOk{m.consumer_tag});
    return;
  }
  // It stays one until the answer: what was published before this is still for it.
  Consumer& consumer = *it->second;
  const ConsumerId id = consumer.id;
  connection_.queues().flush();
  const uint64_t token =
      connection_.expect_reply(*this, true,
                               [id, no_wait = m.no_wait, connection = &connection_,
                                tag = consumer.tag](Channel* channel, const QueueReply&) {
                                 Consumer* left = connection->find_consumer(id);
                                 if (left && left->channel) left->channel->end_consumer(*left);
                                 connection->drop_consumer(id);
                                 if (channel && channel->rejections_)
                                   channel->rejections_->release(id);
                                 if (channel && !no_wait)
                                   connection->send(channel->number, method::BasicCancelOk{tag});
                               });
  consumer.queue.handle->cancel(id, connection_.requester(), token, true);
}

/// From here on nothing is delivered to it: what still comes is given back. The connection keeps it
/// until the queue has confirmed the cancel.
void Channel::end_consumer(Consumer& consumer) {
  forget_credit(consumer);
  consumer.channel = nullptr;
  consumer.in_channel_sweep.unlink();
  consumer.in_connection_sweep.unlink();
  consumers_.erase(consumer.tag);
  connection_.touch(*this);
}

void Channel::on_cancelled(Consumer& consumer) {
  const ConsumerId id = consumer.id;
  if (connection_.client_takes_cancel() && open() && !connection_.released()) {
    connection_.send(number, method::BasicCancel{consumer.tag, true});
  }
  end_consumer(consumer);
  connection_.drop_consumer(id);
}

void Channel::on(const method::BasicGet& m) {
  if (connection_.blocked().departed()) return;
  std::string name;
  if (!resolve_queue(m.queue, name)) return;
  auto queue = connection_.vhost().open_queue(connection_.actor(), name);
  if (!queue) return connection_.fail(this, queue.error());
  connection_.queues().flush();
  const uint64_t token =
      connection_.expect_reply(*this, true,
                               [queue = *queue, no_ack = m.no_ack, connection = &connection_](
                                   Channel* channel, const QueueReply& reply) {
                                 if (channel && !connection->blocked().departed())
                                   return channel->get_answered(queue, reply, no_ack);
                                 if (!reply.got) return;
                                 // The channel or the client is gone: the message never reached
                                 // anyone.
                                 QueueRef& ref = connection->queues().hold(queue);
                                 connection->queues().settle(ref, Outcome::not_delivered,
                                                             reply.got->to_settle({}));
                                 connection->queues().release(ref);
                                 connection->flush_later();
                               });
  connection_.memory().reserve_for_get();
  (*queue)->get(m.no_ack, connection_.requester(), token, connection_.login().address);
}

void Channel::get_answered(const std::shared_ptr<QueueHandle>& queue, const QueueReply& reply,
                           bool no_ack) {
  if (reply.error) return connection_.fail(this, *reply.error, method_id::basic_get);
  connection_.touch(*this);
  if (!reply.got) {
    ++got_empty_;
    return connection_.send(number, method::BasicGetEmpty{});
  }
  const Delivery& d = *reply.got;
  ++(no_ack ? got_no_ack_ : got_);
  redelivered_ += d.redelivered;
  const RouteParts names = split_route(d.record.route);
  const uint64_t tag = ++delivery_tag_;
  connection_.send(number, method::BasicGetOk{tag, d.redelivered, names.exchange, names.routing_key,
                                              static_cast<uint32_t>(std::min<uint64_t>(
                                                  reply.message_count, UINT32_MAX))});
  Receipts* receipts = no_ack ? nullptr : receipts_for(*queue);
  append_content(connection_.outbound(), number,
                 receipts ? with_receipt(header_of(d), receipts->headers_for(tag, d.is_last))
                          : connection_.fit_into_frame(header_of(d)),
                 d.record.body.bytes(), connection_.frame_max());
  send_if_in_file(d.record.body, tag);
  const SettleRun one = d.to_settle({}, connection_.awaits_replies_in(queue->identity));
  QueueRef& ref = connection_.queues().hold(queue);
  if (no_ack) {
    connection_.settle_when_sent(ref, one);
  } else {
    hold({tag, &ref, one, connection_.shard().steady_now()});
    watch_rejections(ref);
  }
  connection_.queues().release(ref);
}

}  // namespace tarry
