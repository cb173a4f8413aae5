#include <utility>

#include "session/channel.h"
#include "session/connection_impl.h"
#include "tarrymq/amqp/origin_note.h"
#include "tarrymq/amqp/shortened_header.h"
#include "tarrymq/runtime/log.h"

namespace tarry {
namespace {

/// The result is valid until the next call.
[[gnu::noinline]] ByteSpan route_with_identity(const QueueHandle& queue, const Delivery& d) {
  thread_local std::string route;
  route = make_route(fmt::format("{:x}", birthmark_of(d.record, queue.id, d.lane, d.position)),
                     split_route(d.record.route).routing_key);
  return as_bytes(route);
}

/// Most deliveries go out with their stored header, and this test is cheaper than header_of().
inline bool has_plain_header(const Delivery& d) {
  return !(d.show_counter && (d.counter > 0 || may_have_delivery_count(d.record.header))) &&
         !d.show_acquired && d.last_error.empty() && !may_have_hidden_headers(d.record.header);
}

}  // namespace

/// The result is valid until the next call.
ByteSpan Channel::header_of(const Delivery& delivery, bool with_note) {
  return delivery.header_to_send(rewritten_header_,
                                 without_hidden_headers(delivery.record.header, with_note));
}

/// A link settles on its own channel, and must not pass a receipt on.
Receipts* Channel::receipts_for(const QueueHandle& queue, bool is_asked_for) {
  if (!(is_asked_for || queue.figures().is_protected.load(std::memory_order_relaxed)) ||
      connection_.login().of_link)
    return nullptr;
  if (!receipts_) receipts_ = std::make_unique<Receipts>(number);
  return receipts_.get();
}

[[gnu::noinline]] ByteSpan Channel::with_receipt(ByteSpan header, ByteSpan receipt) {
  thread_local std::string joined;
  return connection_.fit_into_frame(ExtendedHeader(header, receipt).write(joined));
}

void Channel::deliver(Consumer& consumer, std::span<const Delivery> batch) {
  OutboundBuffer& out = connection_.outbound();
  const uint32_t frame_max = connection_.frame_max();
  const SteadyTime now = connection_.shard().steady_now();
  // A shovel must not lend its owner's rights to what it carries. A webhook needs no note.
  const bool with_note = connection_.login().of_link && !consumer.identifies;
  const bool awaits_replies = connection_.awaits_replies_in(consumer.queue.handle->identity);
  Receipts* const receipts =
      consumer.no_ack ? nullptr : receipts_for(*consumer.queue.handle, consumer.wants_receipts);
  for (const Delivery& d : batch) {
    const uint64_t tag = ++delivery_tag_;
    redelivered_ += d.redelivered;
    ByteSpan route = d.record.route;
    if (consumer.identifies) [[unlikely]]
      route = route_with_identity(*consumer.queue.handle, d);
    const ByteSpan header = has_plain_header(d) ? d.record.header : header_of(d, with_note);
    const auto send = [&](const auto& fitting) {
      consumer.frames.append(out, tag, d.redelivered, route, fitting, d.record.body.bytes(),
                             frame_max);
    };
    if (!receipts) {
      send(connection_.fit_into_frame(header));
    } else {
      const ByteSpan receipt = receipts->headers_for(tag, d.is_last);
      const ExtendedHeader extended(header, receipt);
      extended.size() + kFrameOverheadBytes <= frame_max ? send(extended)
                                                         : send(with_receipt(header, receipt));
    }
    send_if_in_file(d.record.body, tag);
    const SettleRun one = d.to_settle(consumer.id, awaits_replies);
    if (consumer.no_ack) {
      connection_.settle_when_sent(consumer.queue, one);
    } else {
      hold({tag, &consumer.queue, one, now});
    }
  }
  connection_.placement().note_use(consumer.queue.handle->shard(), std::ssize(batch));
  (consumer.no_ack ? delivered_no_ack_ : delivered_) += batch.size();
  if (!consumer.no_ack) {
    if (consumer.queue.handle->figures().retry_enabled.load(std::memory_order_relaxed))
      unacked_.count_retriable(batch.size());
    shared_prefetch_->add(batch.size());
    watch_rejections(consumer.queue);
  }
  if (consumer.granted > 0) {
    const uint32_t used = static_cast<uint32_t>(std::min<size_t>(consumer.granted, batch.size()));
    consumer.granted -= used;
    granted_out_ -= std::min<uint64_t>(granted_out_, used);
  }
  // The sweep may not have reached this one yet.
  if ((paused_ || connection_.outbound_full()) && !consumer.paused) [[unlikely]]
    pause_consumer(consumer);
  connection_.touch(*this);
}

void Channel::send_file(BodyFile& file, uint64_t tag) {
  connection_.body_sender().add({number, serial, tag}, file);
}

void Channel::pause_consumers() {
  const bool pause = unacked_.takes_too_much_memory() || !flow_active_;
  if (std::exchange(paused_, pause) != pause) pause_sweep_.turn_around();
  if (pause_sweep_.finished()) return;
  pause_sweep_.advance([this](Consumer& consumer) { pause_consumer(consumer); });
  if (!pause_sweep_.finished()) come_back();
}

void Channel::pause_consumer(Consumer& consumer) {
  if (!consumer.running) return;
  pause_sweep_.note_told(consumer);
  connection_.note_pause_told(consumer);
  const bool pause = paused_ || connection_.outbound_full();
  if (std::exchange(consumer.paused, pause) != pause)
    consumer.queue.handle->set_paused(consumer.id, pause);
}

// The connection's part.

ByteSpan ConnectionImpl::shorten(ByteSpan header) {
  if (!std::exchange(shortened_a_header_, true)) {
    log_for("session")->warn(
        "{}: shortening the headers of a message whose properties need a frame of {} bytes, "
        "because this connection agreed on a frame_max of {}; further cases on this connection are "
        "not logged",
        name_, header.size() + kFrameOverheadBytes, frame_max_);
  }
  // The connections of a shard share the buffer, because the caller copies it at once.
  thread_local std::string shortened;
  shortened = shortened_header(header, frame_max_ - kFrameOverheadBytes);
  return as_bytes(shortened);
}

void ConnectionImpl::on_deliver(ConsumerId id, std::span<const Delivery> batch) {
  affine_.check();
  Consumer* consumer = find_consumer(id);
  if (!consumer) return;  // gone with its queue
  flush_later();
  consumer->queue.read_limits();
  if (!consumer->channel || !consumer->channel->open() || released_ || peer_lost_ ||
      blocked_.departed() || figures_->close_ordered.load(std::memory_order_relaxed)) [[unlikely]]
    return refuse_deliveries(*consumer, batch);
  consumer->channel->deliver(*consumer, batch);
  delivered_up_to_ = port_.outbound().appended();
}

/// The consumer is about to go, and its queue may not hear of that for some turns. A message must
/// not use up its attempts on one such consumer after the other.
void ConnectionImpl::refuse_deliveries(Consumer& consumer, std::span<const Delivery> batch) {
  if (!std::exchange(consumer.paused, true)) consumer.queue.handle->set_paused(consumer.id, true);
  for (const Delivery& d : batch)
    queues_.settle(consumer.queue, Outcome::not_delivered, d.to_settle(consumer.id));
}

void ConnectionImpl::settle_when_sent(QueueRef& queue, const SettleRun& one) {
  const uint64_t end = port_.outbound().appended();
  if (auto_ack_open_ && !auto_acks_.empty()) {
    AutoAck& last = auto_acks_.back();
    if (last.queue == &queue && last.run.join(one, queue.limits_bytes)) {
      last.end = end;
      return;
    }
  }
  ++queue.uses;
  auto_acks_.push_back({end, &queue, one});
  auto_ack_open_ = true;
}

void ConnectionImpl::settle_auto_acks(uint64_t up_to, Outcome outcome) {
  while (!auto_acks_.empty() && auto_acks_.front().end <= up_to) {
    AutoAck& first = auto_acks_.front();
    queues_.settle(*first.queue, outcome, first.run);
    queues_.release(*first.queue);
    auto_acks_.pop_front();
  }
  queues_.flush();
}

void ConnectionImpl::on_sent() {
  affine_.check();
  const uint64_t sent = port_.outbound().sent();
  auto_ack_open_ = false;  // what is partly out must not grow
  settle_auto_acks(sent, Outcome::auto_ack);
  ++sends_;
  if (figures_) {
    figures_->bytes_out.store(sent, std::memory_order_relaxed);
    figures_->sends.store(sends_, std::memory_order_relaxed);
    figures_->unsent_bytes.store(port_.outbound().unsent_bytes(), std::memory_order_relaxed);
  }
  if (body_sender_) body_sender_->pump();
  if (outbound_full_ || body_sender_) flush_later();
  if (committer_) touch(*committer_);
  resume_if_read();
}

void ConnectionImpl::resume_if_read() {
  if (unread_ && port_.outbound().appended() <= unread_from() + memory_.unread_bytes_max() / 2) {
    unread_ = false;
    update_reading();
  }
}

/// Pauses the consumers while too much is unsent.
void ConnectionImpl::check_outbound() {
  const size_t unsent = port_.outbound().unsent_bytes();
  const size_t most = memory_.unsent_bytes_max();
  const bool full = outbound_full_ ? unsent >= most / 2 : unsent > most;
  if (std::exchange(outbound_full_, full) != full) pause_sweep_.turn_around();
  if (pause_sweep_.finished() || released_) return;
  pause_sweep_.advance([](Consumer& consumer) { consumer.channel->pause_consumer(consumer); });
  if (pause_sweep_.finished() || std::exchange(sweep_in_line_, true)) return;
  shard().post_slice(while_alive([this] {
    sweep_in_line_ = false;
    spend(kStepsOfSweep);
    flush_later();
  }));
}

}  // namespace tarry
