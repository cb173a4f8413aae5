#include "session/consume/direct_reply.h"

#include <algorithm>
#include <charconv>

#include "session/channel.h"
#include "session/connection_impl.h"
#include "tarrymq/runtime/random.h"
#include "tarrymq/runtime/text.h"

namespace tarry {

namespace {

constexpr size_t kSecretBytes = 16;
constexpr std::string_view kSecretEnd = "==";  // of 16 bytes in base64

std::array<char, 24> new_secret() {
  std::array<char, 24> out{};
  base64_encode(random_bytes(kSecretBytes)).copy(out.data(), out.size());
  return out;
}

}  // namespace

std::string ReplyAddress::text() const {
  char buffer[48];
  const int size =
      std::snprintf(buffer, sizeof buffer, "%llx-%x-%x.",
                    static_cast<unsigned long long>(connection.value), unsigned{channel}, serial);
  return std::string(prefix)
      .append(buffer, static_cast<size_t>(size))
      .append(secret.data(), secret.size());
}

bool ReplyAddress::parse(std::string_view name, ReplyAddress& out) {
  if (!is_reply_address(name)) return false;
  out.prefix = name.starts_with(kReplyPrefix) ? kReplyPrefix : kReplyPrefixToo;
  const char* at = name.data() + out.prefix.size();
  const char* const end = name.data() + name.size();
  auto number = [&at, end](auto& value, char behind) {
    auto [next, error] = std::from_chars(at, end, value, 16);
    if (error != std::errc{} || next == end || *next != behind) return false;
    at = next + 1;
    return true;
  };
  if (!number(out.connection.value, '-') || !number(out.channel, '-') || !number(out.serial, '.'))
    return false;
  const std::string_view secret(at, static_cast<size_t>(end - at));
  if (secret.size() != out.secret.size() || !secret.ends_with(kSecretEnd)) return false;
  std::copy(secret.begin(), secret.end(), out.secret.begin());
  return out.connection.value != 0;
}

ReplyConsumer::ReplyConsumer(std::string consumer_tag, uint16_t channel, const ReplyAddress& a,
                             ConnectionList& l)
    : list(l), tag(std::move(consumer_tag)), frames(channel, tag), address(a) {
  list.add_reply_consumer(address.key());
}

ReplyConsumer::~ReplyConsumer() { list.remove_reply_consumer(address.key()); }

bool ConnectionList::is_former_reply_address(std::string_view name) const {
  ReplyAddress address;
  return ReplyAddress::parse(name, address) && !has_reply_consumer(address.key());
}

void Channel::consume_replies(const method::BasicConsume& m, std::string_view name,
                              std::string tag) {
  if (!m.no_ack) {
    return connection_.fail(this,
                            PeerError::precondition_failed("reply consumer cannot acknowledge"));
  }
  if (replies_)
    return connection_.fail(this, PeerError::precondition_failed("reply consumer already set"));
  ReplyAddress address{kReplyPrefix, connection_.id(), number, serial, new_secret()};
  if (kReplyPrefixToo.starts_with(name)) address.prefix = kReplyPrefixToo;
  replies_ = std::make_unique<ReplyConsumer>(tag, number, address, connection_.list());
  if (!m.no_wait) connection_.send(number, method::BasicConsumeOk{tag});
}

/// The header of a request, with the reply-to that the answer can be sent to. False (and 406) if
/// nobody here would hear it.
bool Channel::address_request(const PropertiesView& view, ByteSpan header, std::string& out) {
  if (!replies_) {
    connection_.fail(this, PeerError::precondition_failed("fast reply consumer does not exist"));
    return false;
  }
  const std::string address = replies_->address.text();
  const auto* old = reinterpret_cast<const std::byte*>(view.reply_to->data());
  const auto at = static_cast<size_t>(old - header.data());  // behind the length of the old one
  out.assign(as_text(header.first(at - 1)));
  out += static_cast<char>(address.size());
  out += address;
  out += as_text(header.subspan(at + view.reply_to->size()));
  return true;
}

void Channel::publish_reply(ByteSpan route, bool mandatory, ByteSpan header, Body body) {
  connection_.touch(*this);
  ++published_;
  connection_.count_size(body.size());
  const bool routed = connection_.send_reply(route, header, body);
  if (!routed && mandatory) return_unroutable(route, header, body);
  if (confirms_) confirms_->add(0);
}

bool Channel::deliver_reply(const ReplyAddress& address, ByteSpan route, ByteSpan header,
                            Body body) {
  if (!replies_ || !(replies_->address == address)) return false;
  replies_->frames.append(connection_.outbound(), ++delivery_tag_, false, route,
                          connection_.fit_into_frame(header), body.bytes(),
                          connection_.frame_max());
  send_if_in_file(body, 0);
  ++delivered_no_ack_;
  connection_.touch(*this);
  return true;
}

/// To a channel of this shard at once; else by mail to the shard of its connection, which drops it
/// if the channel is gone by then. False: nobody would get it.
bool ConnectionImpl::send_reply(ByteSpan route, ByteSpan header, Body body) {
  ReplyAddress address;
  if (!ReplyAddress::parse(split_route(route).routing_key, address)) return false;
  if (ConnectionImpl* near = find(*home_, address.connection))
    return near->take_reply(address, route, header, body);
  ConnectionHome* far = list_.home_of(address.connection);
  if (!far || !list_.has_reply_consumer(address.key())) return false;
  struct Mail {
    ReplyAddress address;
    std::string route, header, body;
    std::shared_ptr<BodyFile> file;
  };
  auto mail =
      std::make_shared<Mail>(Mail{address, std::string(as_text(route)),
                                  std::string(as_text(header)), std::string(as_text(body.bytes())),
                                  body.in_file() ? body.file().shared_from_this() : nullptr});
  // The pin keeps this connection from moving, after which a later reply could overtake this one.
  home_->reach({far, address.connection}, [mail = std::move(mail),
                                           pin = pin()](DeliverySink* sink) {
    if (auto* to = static_cast<ConnectionImpl*>(sink))
      to->take_reply(mail->address, as_bytes(mail->route), as_bytes(mail->header),
                     mail->file ? Body(*mail->file) : Body(as_bytes(mail->body)));
  });
  return true;
}

bool ConnectionImpl::take_reply(const ReplyAddress& address, ByteSpan route, ByteSpan header,
                                Body body) {
  Channel* c = open_channel(address.channel, address.serial);
  return c && memory_.admit_reply(body) && c->deliver_reply(address, route, header, body);
}

/// For queue.declare of a reply name, by which clients ask whether the other side is still there.
bool ConnectionImpl::reply_name_known(std::string_view name) {
  if (is_reply_name(name)) return true;
  ReplyAddress address;
  if (!ReplyAddress::parse(name, address)) return false;
  if (ConnectionImpl* near = find(*home_, address.connection)) {
    Channel* c = near->open_channel(address.channel, address.serial);
    return c && c->hears(address);
  }
  return list_.has_reply_consumer(address.key());
}

}  // namespace tarry
