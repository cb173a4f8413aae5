#include "tarrymq/links/amqp_client.h"

#include <algorithm>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/amqp/frame_decoder.h"
#include "tarrymq/amqp/table_view.h"
#include "tarrymq/queue/convoy.h"
#include "tarrymq/runtime/printable.h"

namespace tarry::links {
namespace {

std::string said(uint16_t code, std::string_view text) {
  return std::to_string(code) + " " + printable(text);
}

}  // namespace

AmqpClient::AmqpClient(const LinkUri& uri, std::string name, Events& events)
    : uri_(uri), name_(std::move(name)), events_(events) {
  out_.bytes = kProtocolHeader;
}

size_t AmqpClient::feed(ByteSpan bytes) {
  size_t used = 0;
  for (stalled_ = false; !ended();) {
    const DecodedFrame frame = decode_frame(bytes.subspan(used), kFrameBytesMax);
    if (frame.status == FrameStatus::need_more) break;
    if (frame.status != FrameStatus::frame) {
      fail(state_ == State::start ? "the server does not speak AMQP 0-9-1; check the port, and "
                                    "write amqps:// if it has TLS"
                                  : "the server sent a malformed frame");
    } else if (frame.type != FrameType::method) {
      if (frame.type != FrameType::heartbeat && state_ != State::closing)
        frame.type == FrameType::header ? on_header(frame.payload) : on_body(frame.payload);
    } else if (!begin_delivery(frame.payload)) {
      const auto parsed = parse_method(frame.payload);
      if (!parsed)
        fail("the server sent a bad method: " + printable(parsed.error().text));
      else if (frame.channel == 0)
        on_connection_method(*parsed, peek_method_id(frame.payload));
      else if (state_ != State::closing)
        on_channel_method(*parsed, peek_method_id(frame.payload));
    }
    if (stalled_) break;
    used += frame.total_bytes;
  }
  return ended() ? bytes.size() : used;
}

/// Returns false for any other method, and if something is wrong. parse_method() is too slow for
/// every message.
bool AmqpClient::begin_delivery(ByteSpan payload) {
  constexpr size_t kConsumerAt = 4, kTagAndFlagBytes = 9;
  if (!open() || arriving_ || payload.size() <= kConsumerAt ||
      peek_method_id(payload) != method_id::basic_deliver)
    return false;
  const size_t tag_at = kConsumerAt + 1 + std::to_integer<size_t>(payload[kConsumerAt]);
  const ByteSpan route = payload.subspan(std::min(tag_at + kTagAndFlagBytes, payload.size()));
  const RouteParts names = split_route(route);
  if (route.size() != 2 + names.exchange.size() + names.routing_key.size()) return false;
  expect_message(load_be<uint64_t>(payload.data() + tag_at),
                 (payload[tag_at + 8] & std::byte{1}) != std::byte{0}, names.exchange,
                 names.routing_key);
  return true;
}

void AmqpClient::expect_message(uint64_t tag, bool redelivered, std::string_view exchange,
                                std::string_view key) {
  arriving_ = std::make_shared<Message>();
  arriving_->tag = tag;
  arriving_->redelivered = redelivered;
  arriving_->exchange = exchange;
  arriving_->key = key;
  is_return_ = false;
}

void AmqpClient::log_in(const method::ConnectionStart& start) {
  const auto offered = std::ranges::find_if(uri_.mechanisms, [&](std::string_view name) {
    return start.mechanisms.find(name) != std::string_view::npos;
  });
  if (offered == uri_.mechanisms.end())
    return fail("the server does not offer the login mechanism " + uri_.mechanisms.front());
  const std::string_view mechanism = *offered;
  external_ = mechanism == "EXTERNAL";
  const auto offers = find_field(start.server_properties, "capabilities");
  knows_convoys_ = offers && offers->type == 'F' && find_field(offers->value, kConvoyKey);
  FieldTable capabilities, properties;
  for (const char* name : {"publisher_confirms", "basic.nack", "consumer_cancel_notify",
                           "connection.blocked", "authentication_failure_close"})
    capabilities.set(name, FieldValue::boolean(true));
  properties.set("capabilities", FieldValue::table(std::move(capabilities)));
  properties.set("product", FieldValue::text("TarryMQ"));
  properties.set("connection_name", FieldValue::text(name_));
  const std::string login =
      external_ ? "" : '\0' + uri_.user.value_or("guest") + '\0' + uri_.password.value_or("guest");
  append_method(
      out_, 0, method::ConnectionStartOk{as_bytes(properties.encode()), mechanism, login, "en_US"});
  state_ = State::tune;
}

void AmqpClient::begin_convoy() {
  if (!knows_convoys_) return;
  const std::string arguments =
      FieldTable{{{std::string(kConvoyKey), FieldValue::boolean(true)}}}.encode();
  send(method::QueueDeclare{
      .queue = "", .passive = true, .no_wait = true, .arguments = as_bytes(arguments)});
}

void AmqpClient::on_connection_method(const Method& method, uint32_t id) {
  if (const auto* closed = std::get_if<method::ConnectionClose>(&method)) {
    append_method(out_, 0, method::ConnectionCloseOk{});
    close_code_ = closed->reply_code;
    fail("the server closed the connection: " + said(closed->reply_code, closed->reply_text));
  } else if (const auto* alarm = std::get_if<method::ConnectionBlocked>(&method)) {
    blocked_ = printable(alarm->reason);
  } else if (id == method_id::connection_unblocked) {
    blocked_.reset();
  } else if (state_ == State::closing) {
    if (id == method_id::connection_close_ok) state_ = State::ended;
  } else if (state_ == State::start && id == method_id::connection_start) {
    log_in(std::get<method::ConnectionStart>(method));
  } else if (state_ == State::tune && id == method_id::connection_tune) {
    const auto& offer = std::get<method::ConnectionTune>(method);
    if (offer.frame_max != 0) frame_max_ = std::clamp(offer.frame_max, 4096U, kFrameBytesMax);
    heartbeat_s_ = uri_.heartbeat_s;
    append_method(out_, 0,
                  method::ConnectionTuneOk{offer.channel_max, frame_max_,
                                           static_cast<uint16_t>(heartbeat_s_)});
    append_method(out_, 0, method::ConnectionOpen{uri_.vhost.value_or("/")});
    state_ = State::opening;
  } else if (state_ == State::opening && id == method_id::connection_open_ok) {
    state_ = State::open;
    call(method::ChannelOpen{});
    events_.on_open();
  } else {
    fail("the server sent an unexpected " + method_name(id));
  }
}

void AmqpClient::on_channel_method(const Method& method, uint32_t id) {
  if (!open() || (arriving_ && id != method_id::channel_close))
    return fail("the server sent an unexpected " + method_name(id));
  const uint32_t reply_id = id == method_id::basic_get_empty ? method_id::basic_get_ok : id;
  if (const auto* ack = std::get_if<method::BasicAck>(&method)) {
    events_.on_confirm(ack->delivery_tag, ack->multiple, true);
  } else if (const auto* nack = std::get_if<method::BasicNack>(&method)) {
    events_.on_confirm(nack->delivery_tag, nack->multiple, false);
  } else if (const auto* back = std::get_if<method::BasicReturn>(&method)) {
    expect_message(0, false, back->exchange, back->routing_key);
    is_return_ = true;
  } else if (id == method_id::basic_cancel) {
    events_.on_cancelled();
  } else if (const auto* closed = std::get_if<method::ChannelClose>(&method)) {
    if (!calls_.empty() && calls_.front().reply_id == method_id::channel_open_ok)
      return fail("the server refused a channel: " + said(closed->reply_code, closed->reply_text));
    calls_.clear();
    large_.reset();
    arriving_.reset();
    send(method::ChannelCloseOk{});
    call(method::ChannelOpen{});
    events_.on_channel_error(closed->reply_code, said(closed->reply_code, closed->reply_text));
  } else if (const auto asked = std::ranges::find(calls_, reply_id, &Call::reply_id);
             asked != calls_.end()) {
    // It need not be the oldest call, because RabbitMQ answers a cancel when its queue has.
    const Reply reply = std::move(asked->reply);
    calls_.erase(asked);
    ++replies_;
    if (const auto* got = std::get_if<method::BasicGetOk>(&method))
      expect_message(got->delivery_tag, got->redelivered, got->exchange, got->routing_key);
    if (reply) reply(method);
  } else {
    fail("the server sent an unexpected " + method_name(id));
  }
}

void AmqpClient::on_header(ByteSpan payload) {
  constexpr size_t kSizeAt = 4, kHeaderBytesMin = 14;
  if (!arriving_ || !arriving_->header.empty() || payload.size() < kHeaderBytesMin)
    return fail("the server sent an unexpected content header");
  const auto size = load_be<uint64_t>(payload.data() + kSizeAt);
  if (size > INT64_MAX) return fail("the server announced a body that cannot exist");
  const auto kept = events_.admit(size + payload.size());
  stalled_ = !kept;
  if (stalled_) return;
  arriving_->header = as_text(payload);
  bytes_to_come_ = arriving_->body_bytes = size;
  bytes_to_keep_ = std::min(*kept, size);
  arriving_->body.reserve(bytes_to_keep_);
  on_body({});
}

void AmqpClient::on_body(ByteSpan payload) {
  if (!arriving_ || arriving_->header.empty() || payload.size() > bytes_to_come_)
    return fail("the server sent an unexpected body frame");
  arriving_->body += as_text(payload).substr(0, bytes_to_keep_ - arriving_->body.size());
  bytes_to_come_ -= payload.size();
  if (bytes_to_come_ > 0) return;
  MessagePtr whole = std::move(arriving_);
  is_return_ ? events_.on_return(*whole) : events_.on_delivery(std::move(whole));
}

void AmqpClient::publish(MessagePtr message, bool mandatory) {
  const bool is_large = message->body.size() > kOutputBytes;
  send(method::BasicPublish{message->exchange, message->key, mandatory});
  append_content(out_, 1, as_bytes(message->header),
                 is_large ? ByteSpan() : as_bytes(message->body), frame_max_);
  if (is_large) large_ = std::move(message);
  large_sent_ = 0;
}

ByteSpan AmqpClient::output() {
  if (sent_ == out_.bytes.size()) {
    out_.bytes.clear();
    sent_ = 0;
    if (large_) {
      const std::string_view part =
          std::string_view(large_->body)
              .substr(large_sent_, std::min(frame_max_, kUsualFrameBytes) - kFrameOverheadBytes);
      append_body(out_, 1, as_bytes(part), frame_max_);
      large_sent_ += part.size();
      if (large_sent_ == large_->body.size()) large_.reset();
    }
  }
  // A server that provokes answers and does not read them must not fill the memory.
  if (out_.bytes.size() > 32 * kOutputBytes) fail("the server does not read what is sent to it");
  return as_bytes(out_.bytes).subspan(sent_);
}

void AmqpClient::close() {
  if (state_ == State::closing) return;
  if (open()) append_method(out_, 0, method::ConnectionClose{200, "the link stops"});
  state_ = open() ? State::closing : State::ended;
  large_.reset();
}

void AmqpClient::fail(std::string why) {
  if (state_ != State::closing && !ended()) failure_ = std::move(why);
  state_ = State::ended;
  large_.reset();
}

}  // namespace tarry::links
