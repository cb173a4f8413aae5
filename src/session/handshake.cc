#include "session/connection_impl.h"
#include "tarrymq/queue/convoy.h"
#include "tarrymq/runtime/limit_hits.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/version.h"

namespace tarry {
namespace {

constexpr std::string_view kMechanisms = "PLAIN AMQPLAIN";
constexpr std::string_view kMechanismsWithCertificate = "PLAIN AMQPLAIN EXTERNAL";

std::string server_properties() {
  FieldTable capabilities;
  for (const char* name : {"publisher_confirms", "exchange_exchange_bindings", "basic.nack",
                           "consumer_cancel_notify", "connection.blocked", "consumer_priorities",
                           "authentication_failure_close", "per_consumer_qos", "direct_reply_to"}) {
    capabilities.set(name, FieldValue::boolean(true));
  }
  capabilities.set(std::string(kConvoyKey), FieldValue::boolean(true));
  FieldTable properties;
  properties.set("capabilities", FieldValue::table(std::move(capabilities)));
  properties.set("product", FieldValue::text("TarryMQ"));
  properties.set("version", FieldValue::text(kVersion));
  properties.set("platform", FieldValue::text("C++"));
  return properties.encode();
}

struct Credentials {
  std::string user, password;
};

/// RFC 4616: [authorization identity] NUL user NUL password. Nobody here may act for another, so
/// that an identity must be the user's own.
bool parse_plain(std::string_view response, Credentials& out) {
  const size_t first = response.find('\0');
  if (first == std::string_view::npos) return false;
  const size_t second = response.find('\0', first + 1);
  if (second == std::string_view::npos) return false;
  out.user = response.substr(first + 1, second - first - 1);
  out.password = response.substr(second + 1);
  return first == 0 || response.substr(0, first) == out.user;
}

/// A field table without its length, with LOGIN and PASSWORD.
bool parse_amqplain(std::string_view response, Credentials& out) {
  std::string table(4, '\0');
  store_be(reinterpret_cast<std::byte*>(table.data()), static_cast<uint32_t>(response.size()));
  table += response;
  auto decoded = FieldTable::decode(as_bytes(table));
  if (!decoded) return false;
  const FieldValue* user = decoded->find("LOGIN");
  const FieldValue* password = decoded->find("PASSWORD");
  if (!user || !user->text() || !password || !password->text()) return false;
  out.user = *user->text();
  out.password = *password->text();
  return true;
}

PeerError out_of_range(const char* what, uint64_t got, const char* side, uint64_t allowed) {
  return PeerError::connection(
      reply::not_allowed, std::string("negotiated ") + what + " = " + std::to_string(got) + " is " +
                              (side[0] == 'm' && side[1] == 'i' ? "lower" : "higher") +
                              " than the " + side + " allowed value (" + std::to_string(allowed) +
                              ")");
}

}  // namespace

size_t ConnectionImpl::on_protocol_header(ByteSpan bytes) {
  switch (check_protocol_header(bytes)) {
    case ProtocolHeaderStatus::accepted:
      break;
    case ProtocolHeaderStatus::need_more:
      return 0;
    case ProtocolHeaderStatus::refused:
      port_.outbound().append(as_bytes(kProtocolHeader));
      flush_later();
      end();
      return bytes.size();
  }
  static const std::string properties = server_properties();
  const bool external = peer_.tls && peer_.tls->user;
  send(0, method::ConnectionStart{0, 9, as_bytes(properties),
                                  external ? kMechanismsWithCertificate : kMechanisms, "en_US"});
  state_ = State::start;
  return kProtocolHeader.size();
}

void ConnectionImpl::on(const method::ConnectionStartOk& m) {
  mechanism_ = m.mechanism;
  if (auto properties = FieldTable::decode(m.client_properties))
    client_properties_ = std::move(*properties);
  // kombu goes by the broker's name: only of "RabbitMQ" it knows that basic.qos without `global` is
  // for new consumers. Celery then raises its prefetch on the channel while it holds tasks for
  // later, and would stop if that had no effect.
  if (const FieldValue* value = client_properties_.find("product"); value && value->text()) {
    qos_is_of_the_channel_ = *value->text() == "py-amqp";
    rejects_before_cancel_ = value->text()->starts_with("Pika ");
    invents_message_ids_ = *value->text() == "aiormq";
  }
  if (const FieldValue* value = client_properties_.find("capabilities"); value && value->table()) {
    auto announced = [table = value->table()](const char* name) {
      const FieldValue* capability = table->find(name);
      return capability && capability->boolean().value_or(false);
    };
    capability_cancel_ = announced("consumer_cancel_notify");
    capability_blocked_ = announced("connection.blocked");
    capability_auth_close_ = announced("authentication_failure_close");
  }
  const auto answered = [this](std::string_view hint = {}) {
    return while_alive(
        [this, hint](std::unique_ptr<Login> login) { log_in_answered(std::move(login), hint); });
  };
  LoginOrigin from{peer_.host, peer_.loopback, "", peer_.link_owner.has_value()};
  if (peer_.link_owner || (m.mechanism == "EXTERNAL" && peer_.tls && peer_.tls->user)) {
    state_ = State::logging_in;
    begin_wait();
    if (peer_.link_owner == "")
      return answered()(
          std::make_unique<Login>(Login{.user = "tarry-import", .unrestricted = true}));
    return access_.log_in_verified(peer_.link_owner ? *peer_.link_owner : *peer_.tls->user,
                                   std::move(from), answered());
  }
  Credentials credentials;
  bool parsed = false;
  if (m.mechanism == "PLAIN") {
    parsed = parse_plain(m.response, credentials);
  } else if (m.mechanism == "AMQPLAIN") {
    parsed = parse_amqplain(m.response, credentials);
  } else {
    return fail_with(reply::command_invalid,
                     "unknown authentication mechanism '" + mechanism_ + "'");
  }
  if (!parsed) {
    log_for("session")->warn("{}: login refused: the {} response holds no user name and password",
                             name_, mechanism_);
    return refuse_log_in();
  }
  state_ = State::logging_in;
  begin_wait();
  const std::string_view hint = refusal_hint(credentials.password, from);
  access_.log_in(std::move(credentials.user), std::move(credentials.password), std::move(from),
                 answered(hint));
}

void ConnectionImpl::log_in_answered(std::unique_ptr<Login> login, std::string_view hint) {
  if (state_ == State::logging_in) {
    if (login) {
      login_ = std::move(login);
      login_->of_link = peer_.link_owner.has_value();
      if (login_->token) token_ = std::make_unique<TokenWatch>(*this, access_, *login_);
      state_ = State::tune;
      frame_max_ = settings_.frame_max;  // a client may use what was offered from here on
      send(0, method::ConnectionTune{settings_.channel_max, settings_.frame_max,
                                     settings_.heartbeat_s});
    } else {
      method_ = method_id::connection_start_ok;
      refuse_log_in(hint);
    }
  }
  end_wait();
}

void ConnectionImpl::refuse_log_in(std::string_view hint) {
  if (!capability_auth_close_) return end();
  fail_with(reply::access_refused, "Login was refused using authentication mechanism " +
                                       mechanism_ + ". For details see the broker logfile." +
                                       std::string(hint));
}

void ConnectionImpl::on(const method::ConnectionTuneOk& m) {
  const uint32_t offered = settings_.frame_max;
  if (m.frame_max != 0 && m.frame_max < kFrameMaxLowest)
    return fail(nullptr, out_of_range("frame_max", m.frame_max, "minimum", kFrameMaxLowest));
  if (m.frame_max > offered)
    return fail(nullptr, out_of_range("frame_max", m.frame_max, "maximum", offered));
  const uint16_t channels = settings_.channel_max;
  if (channels != 0 && m.channel_max > channels)
    return fail(nullptr, out_of_range("channel_max", m.channel_max, "maximum", channels));
  frame_max_ = m.frame_max == 0 ? offered : m.frame_max;
  channel_max_ = m.channel_max != 0 ? m.channel_max : channels != 0 ? channels : UINT16_MAX;
  state_ = State::opening;
  heartbeat_.start(m.heartbeat);
}

void ConnectionImpl::on(const method::ConnectionOpen& m) {
  std::unique_lock admission(list_.admission);
  auto vhost = access_.open_vhost(*login_, m.vhost);
  if (!vhost) {
    admission = {};
    return fail(nullptr, vhost.error());
  }
  vhost_ = *vhost;
  state_ = State::running;
  deadline_.cancel();
  ConnectionInfo info;
  info.id = id_;
  info.name = name_;
  info.peer_host = peer_.host;
  info.peer_port = peer_.port;
  info.local_host = peer_.local_host;
  info.local_port = peer_.local_port;
  info.user = login_->user;
  info.subject = login_->subject;
  info.vhost = vhost_->name();
  info.mechanism = mechanism_;
  info.connected_at_ms = shard().clock().system_now().floor_ms();
  info.channel_max = channel_max_;
  info.heartbeat_s = heartbeat_.interval_s();
  info.frame_max = frame_max_;
  info.tls = peer_.tls;
  login_->address = peer_.host;
  if (const FieldValue* own = client_properties_.find("connection_name"); own && own->text())
    login_->client = *own->text();
  info.client_properties = std::exchange(client_properties_, {});
  figures_ = std::make_shared<ConnectionFigures>(std::move(info));
  list_.add(figures_, *home_);
  admission = {};
  read_alarms();  // A publish may follow in the same read.
  send(0, method::ConnectionOpenOk{});
  access_.connection_opened(figures_->info);
}

/// A password needs no renewal, but some clients send this blindly, and RabbitMQ accepts that.
void ConnectionImpl::on(const method::ConnectionUpdateSecret& m) {
  if (token_) return token_->renew(m.new_secret);
  send(0, method::ConnectionUpdateSecretOk{});
}

void ConnectionImpl::open_channel_method(uint16_t number) {
  if (channel(number)) return fail_with(reply::channel_error, "second 'channel.open' seen");
  // channel_max is about how many there are; their numbers are the client's own affair (as with
  // RabbitMQ).
  if (channels_.size() >= channel_max_) {
    count_limit_hit(Limit::channel_max);
    return fail_with(reply::not_allowed, "number of channels opened (" +
                                             std::to_string(channels_.size()) +
                                             ") has reached the negotiated channel_max (" +
                                             std::to_string(channel_max_) + ")");
  }
  if (!memory_.admit_another("channel", channels_.size())) return;
  if (next_serial_ == 0) ++next_serial_;  // It has wrapped, and 0 stands for the connection.
  auto opened = std::make_unique<Channel>(*this, number, next_serial_++);
  std::unique_lock admission(list_.admission);
  const auto allowed = vhost_->may_open_channel(*login_);
  if (allowed) figures_->add_channel(opened->figures());
  admission = {};
  if (!allowed) return fail(nullptr, allowed.error());
  channels_.add(std::move(opened));
  memory_.charge_channels();
  send(number, method::ChannelOpenOk{});
}

}  // namespace tarry
