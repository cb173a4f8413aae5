#include "sim/scenario/client.h"

#include <stdexcept>

#include "sim/scenario/encoding.h"
#include "sim/text_sink.h"
#include "tarrymq/amqp/frame_decoder.h"
#include "tarrymq/amqp/frame_encoder.h"
#include "tarrymq/runtime/shard.h"

namespace tarry::scenario {
namespace {

constexpr uint32_t kFrameMax = 8192;

int picked(const std::set<int>& from, const Step& step) {
  return *std::next(from.begin(), step.get(Option::pick, 0) % std::ssize(from));
}

bool cannot_fail(const Step& step) {
  return step.action == Action::publish ||
         (step.action == Action::settle && !step.has(Option::delay));
}

ByteSpan take_payload(ByteSpan& bytes, FrameType type) {
  const DecodedFrame frame = decode_frame(bytes, kFrameMax);
  if (frame.status != FrameStatus::frame || frame.type != type)
    throw std::runtime_error("the broker sent a malformed or misplaced frame");
  bytes = bytes.subspan(frame.total_bytes);
  return frame.payload;
}

}  // namespace

template <class M>
void Client::write(const M& method, uint16_t channel) {
  sim::TextSink sink;
  append_method(sink, channel, method);
  link_->write(sink.text);
}

template <class M>
void Client::call(const M& method, uint32_t reply, Request* request) {
  write(method);
  replies_.push_back({reply, request});
}

Client::Client(int number, History& history, Broker& broker, size_t shard)
    : number_(number),
      history_(history),
      link_(std::make_shared<sim::SimLink>(broker, shard, broker.queue_shard(shard).shard(),
                                           settings_, SIZE_MAX,
                                           sim::SimLink::Ends{[](uint64_t) {}, [] {}})) {
  link_->start();
  link_->write(kProtocolHeader);
  FieldTable capabilities, properties;
  capabilities.set("consumer_cancel_notify", FieldValue::boolean(true));
  properties.set("capabilities", FieldValue::table(capabilities));
  const std::string table = properties.encode();
  write(method::ConnectionStartOk{as_bytes(table), "PLAIN", {"\0guest\0guest", 12}, "en_US"}, 0);
  write(method::ConnectionTuneOk{0, kFrameMax, 0}, 0);
  write(method::ConnectionOpen{"/"}, 0);
  for (uint32_t id :
       {method_id::connection_start, method_id::connection_tune, method_id::connection_open_ok})
    replies_.push_back({id, nullptr});
}

Client::~Client() {
  run_as_shard(link_->shard(), [this] { link_->destroy(); });
}

void Client::open_channel() {
  call(method::ChannelOpen{}, method_id::channel_open_ok);
  if (number_ < kTransactingClient) call(method::ConfirmSelect{}, method_id::confirm_select_ok);
  if (number_ == kTransactingClient) call(method::TxSelect{}, method_id::tx_select_ok);
  link_->arrive(SIZE_MAX);
  open_ = true;
}

void Client::forget_channel() {
  open_ = false;
  published_ = last_tag_ = 0;
  held_.clear();
  consumers_.clear();
  transaction_ = {};
}

Request& Client::add_request(Action action) {
  Step step;
  step.action = action;
  step.actor = number_;
  return history_.rounds.back().add(step);
}

// -- Sending

bool Client::can_do(const Step& step) const {
  if (!open_) return false;
  if (step.action == Action::settle) return !held_.empty();
  if (step.action == Action::cancel) return !consumers_.empty();
  return number_ == kTransactingClient ||
         (step.action != Action::commit && step.action != Action::rollback);
}

bool Client::must_wait_before(const Step& step) const {
  if (step.action == Action::cut) return !idle();
  return (may_fail_ && !may_fail_->answer) || (!cannot_fail(step) && !confirms_.empty());
}

void Client::send(const Step& step, int id) {
  Request& request = history_.rounds.back().add(step);
  request.step.actor = number_;
  if (!cannot_fail(step)) may_fail_ = &request;
  switch (step.action) {
    case Action::publish:
      publish(request, id);
      break;
    case Action::settle:
      settle(request);
      break;
    case Action::consume:
      consume(request, id);
      break;
    case Action::commit:
    case Action::rollback:
      end_transaction(request);
      break;
    case Action::get:
      call(method::BasicGet{queue_name(step.queue), step.has(Option::no_ack)},
           method_id::basic_get_empty, &request);
      break;
    case Action::cancel:
      request.consumer = picked(consumers_, step);
      call(method::BasicCancel{std::to_string(request.consumer)}, method_id::basic_cancel_ok,
           &request);
      break;
    case Action::recover:
      call(method::BasicRecover{true}, method_id::basic_recover_ok, &request);
      break;
    case Action::close_channel:
      call(method::ChannelClose{}, method_id::channel_close_ok, &request);
      break;
    case Action::disconnect:
      write(method::ConnectionClose{}, 0);
      replies_.push_back({method_id::connection_close_ok, nullptr});
      leaving_ = &request;
      break;
    case Action::cut:
      // The client still reads what was sent before, so the history has every delivery.
      link_->post([link = link_.get()] { link->close_after_flush(); });
      leaving_ = &request;
      break;
    default:
      send_topology(request);
  }
  if (leaving_) open_ = false;
  link_->arrive(SIZE_MAX);
}

void Client::expect_shutdown() {
  if (connected()) leaving_ = &add_request(Action::cut);
}

void Client::send_topology(Request& request) {
  const Step& step = request.step;
  const std::string queue = queue_name(step.queue);
  const std::string exchange = exchange_name(step.get(Option::exchange, kFanout));
  const std::string arguments = queue_arguments(step).encode();
  switch (step.action) {
    case Action::remove:
      return call(
          method::QueueDelete{queue, step.has(Option::if_unused), step.has(Option::if_empty)},
          method_id::queue_delete_ok, &request);
    case Action::purge:
      return call(method::QueuePurge{queue}, method_id::queue_purge_ok, &request);
    case Action::bind:
      return call(method::QueueBind{queue, exchange}, method_id::queue_bind_ok, &request);
    case Action::unbind:
      return call(method::QueueUnbind{queue, exchange}, method_id::queue_unbind_ok, &request);
    default:
      return call(method::QueueDeclare{queue, step.action == Action::inspect,
                                       !step.has(Option::transient), step.has(Option::exclusive),
                                       step.has(Option::auto_delete), false, as_bytes(arguments)},
                  method_id::queue_declare_ok, &request);
  }
}

void Client::consume(Request& request, int id) {
  const Step& step = request.step;
  request.consumer = id;
  if (step.has(Option::no_ack)) no_ack_consumers_.insert(id);
  FieldTable table;
  table.set("x-priority", FieldValue::int32(step.get(Option::priority, 0)));
  const std::string arguments = table.encode();
  call(method::BasicQos{0, static_cast<uint16_t>(step.get(Option::prefetch, 0))},
       method_id::basic_qos_ok);
  call(method::BasicConsume{queue_name(step.queue), std::to_string(id), false,
                            step.has(Option::no_ack), step.has(Option::exclusive), false,
                            as_bytes(arguments)},
       method_id::basic_consume_ok, &request);
}

void Client::publish(Request& request, int id) {
  const Publish& sent = request.publishes.emplace_back(make_publish(request.step, id));
  if (number_ == kTransactingClient) transaction_.publishes.push_back(sent);
  write(
      method::BasicPublish{exchange_name(sent.destination), queue_name(request.step.queue), true});
  sim::TextSink sink;
  append_content(sink, 1, as_bytes(header_of(sent.message)), as_bytes(body_of(sent.message)),
                 kFrameMax);
  link_->write(sink.text);
  await_confirm(request);
}

void Client::settle(Request& request) {
  const Step& step = request.step;
  const Verdict verdict = step.verdict();
  const int last = picked(held_, step);
  const bool multiple = step.has(Option::multiple) && verdict != Verdict::reject;
  const bool by_publish = verdict == Verdict::retry || verdict == Verdict::permanent;
  std::erase_if(held_, [&](int tag) {
    if (multiple ? tag > last : tag != last) return false;
    Settlement settlement{tag, verdict};
    if (by_publish) settlement = {tag, verdict, step[Option::delay], step.get(Option::error, 0)};
    request.settlements.push_back(settlement);
    if (number_ == kTransactingClient) transaction_.settlements.push_back(settlement);
    return true;
  });
  const auto tag = static_cast<uint64_t>(last);
  if (by_publish) {
    write(method::BasicPublish{"amq.retry", std::to_string(tag)});
    sim::TextSink sink;
    append_content(sink, 1, as_bytes(header_of(request.settlements.front())), {}, kFrameMax);
    link_->write(sink.text);
    return await_confirm(request);
  }
  if (verdict == Verdict::ack) {
    write(method::BasicAck{tag, multiple});
  } else if (verdict == Verdict::nack || multiple) {
    write(method::BasicNack{tag, multiple, verdict == Verdict::nack});
  } else {
    write(method::BasicReject{tag, verdict == Verdict::reject});
  }
  round_trip(request);
}

void Client::end_transaction(Request& request) {
  const Request ended = std::exchange(transaction_, {});
  if (request.step.action == Action::rollback) {
    for (const Settlement& settlement : ended.settlements) held_.insert(settlement.tag);
    return call(method::TxRollback{}, method_id::tx_rollback_ok, &request);
  }
  request.publishes = ended.publishes;
  request.settlements = ended.settlements;
  call(method::TxCommit{}, method_id::tx_commit_ok, &request);
}

/// A method without a reply is followed by one that has a reply and no effect on queues.
void Client::round_trip(Request& request) {
  call(method::BasicQos{}, method_id::basic_qos_ok, &request);
}

void Client::await_confirm(Request& request) {
  if (number_ >= kTransactingClient) return round_trip(request);
  confirms_[++published_] = &request;
}

// -- Reading

void Client::read() {
  const std::string text = link_->read();
  for (ByteSpan bytes = as_bytes(text); !bytes.empty();) {
    const ByteSpan payload = take_payload(bytes, FrameType::method);
    const uint32_t id = peek_method_id(payload);
    const auto method = parse_method(payload);
    if (!method) throw std::runtime_error(method.error().text);
    if (id == method_id::basic_deliver || id == method_id::basic_get_ok ||
        id == method_id::basic_return) {
      const ByteSpan header = take_payload(bytes, FrameType::header);
      on_content(*method, header, take_payload(bytes, FrameType::body));
    } else {
      on_method(id, *method);
    }
  }
  link_->arrive(SIZE_MAX);
  if (connected() || (leaving_ && leaving_->answer)) return;
  if (!leaving_ || !idle()) throw std::runtime_error("the broker dropped a connection");
  set_answer(*leaving_, "ok");
  forget_channel();
}

void Client::on_method(uint32_t id, const Method& method) {
  if (const auto* ack = std::get_if<method::BasicAck>(&method))
    return on_confirm(ack->delivery_tag, ack->multiple, "ok");
  if (const auto* nack = std::get_if<method::BasicNack>(&method))
    return on_confirm(nack->delivery_tag, nack->multiple, "nack");
  if (const auto* close = std::get_if<method::ChannelClose>(&method))
    return on_channel_error(close->reply_code);
  if (id == method_id::connection_close && leaving_) return write(method::ConnectionCloseOk{}, 0);
  const auto* cancel = std::get_if<method::BasicCancel>(&method);
  if (!cancel) return on_reply(id, method);
  if (consumers_.erase(std::stoi(std::string(cancel->consumer_tag))) == 0)
    throw std::runtime_error("the broker cancelled a consumer that is not running");
}

void Client::on_reply(uint32_t id, const Method& method) {
  if (replies_.empty() || replies_.front().method != id)
    throw std::runtime_error("the broker sent an unexpected " + method_name(id));
  Request* request = replies_.front().request;
  replies_.pop_front();
  if (!request) return;
  std::string answer = "ok";
  if (const auto* m = std::get_if<method::QueueDeclareOk>(&method))
    answer = ok(m->message_count, m->consumer_count);
  if (const auto* m = std::get_if<method::QueueDeleteOk>(&method)) answer = ok(m->message_count);
  if (const auto* m = std::get_if<method::QueuePurgeOk>(&method)) answer = ok(m->message_count);
  set_answer(*request, answer);
  if (id == method_id::basic_consume_ok) consumers_.insert(request->consumer);
  if (id == method_id::basic_cancel_ok) consumers_.erase(request->consumer);
  if (id == method_id::channel_close_ok) forget_channel();
  if (id != method_id::basic_recover_ok) return;
  for (int tag : std::exchange(held_, {}))
    request->settlements.push_back({tag, Verdict::recovered});
}

void Client::on_content(const Method& method, ByteSpan header, ByteSpan body) {
  Round& round = history_.rounds.back();
  const std::string text(as_text(body));
  const auto receive = [&](const auto& m, bool no_ack) {
    if (m.delivery_tag != ++last_tag_) throw std::runtime_error("a delivery tag is out of order");
    const int tag = static_cast<int>(last_tag_);
    if (!no_ack) held_.insert(tag);
    return Received{decode_message(route_of(m.exchange, m.routing_key), as_text(header), text),
                    m.redelivered, tag};
  };
  if (const auto* deliver = std::get_if<method::BasicDeliver>(&method)) {
    const int consumer = std::stoi(std::string(deliver->consumer_tag));
    if (!consumers_.contains(consumer))
      throw std::runtime_error("a delivery came for a consumer that is not running");
    round.deliveries[consumer].push_back(receive(*deliver, no_ack_consumers_.contains(consumer)));
  } else if (const auto* got = std::get_if<method::BasicGetOk>(&method)) {
    on_reply(method_id::basic_get_empty, method);
    may_fail_->got.push_back(receive(*got, may_fail_->step.has(Option::no_ack)));
    may_fail_->got.back().remaining = static_cast<int>(got->message_count);
  } else if (!round.returned.insert(std::stoi(text)).second) {
    throw std::runtime_error("a message was returned twice");
  }
}

void Client::on_confirm(uint64_t number, bool multiple, const char* answer) {
  if (!confirms_.contains(number)) throw std::runtime_error("a confirm came that was not owed");
  std::erase_if(confirms_, [&](const auto& entry) {
    if (multiple ? entry.first > number : entry.first != number) return false;
    set_answer(*entry.second, answer);
    return true;
  });
}

void Client::on_channel_error(int code) {
  if (!may_fail_) throw std::runtime_error("the broker closed a channel without a cause");
  set_answer(*may_fail_, std::to_string(code));
  Request& close = add_request(Action::close_channel);
  close.after = may_fail_->after;  // the channel closed before the client could read of it
  close.by_error = true;
  set_answer(close, "ok");
  replies_.clear();
  confirms_.clear();
  forget_channel();
  write(method::ChannelCloseOk{});
}

}  // namespace tarry::scenario
