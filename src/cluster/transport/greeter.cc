#include "cluster/transport/greeter.h"

#include <openssl/ssl.h>

#include <array>

namespace tarry::transport {
namespace {

constexpr int kPeerSilenceS = 30;

/// Returns bytes that only the two ends of this TLS session know, or "" on failure.
std::string tls_session_key(ssl_st* session) {
  constexpr std::string_view kExporterLabel = "EXPERIMENTAL tarrymq cluster";
  std::string key(32, '\0');
  const int made =
      SSL_export_keying_material(session, reinterpret_cast<unsigned char*>(key.data()), key.size(),
                                 kExporterLabel.data(), kExporterLabel.size(), nullptr, 0, 0);
  return made == 1 ? key : std::string();
}

}  // namespace

Greeter::Greeter(EventLoop& loop, const NodeCredentials& credentials, int64_t timeout_ms, Done done)
    : loop_(loop),
      credentials_(credentials),
      timeout_ms_(timeout_ms),
      done_(std::move(done)),
      deadline_(loop) {}

void Greeter::dial(const HostPort& where, int64_t connect_timeout_ms,
                   std::optional<PassedClient> client) {
  client_ = std::move(client);
  where_ = where;
  connect_timeout_ms_ = connect_timeout_ms;
  connect();
}

void Greeter::connect() {
  connector_.emplace(loop_, where_, connect_timeout_ms_,
                     [this](Result<Descriptor, LinkEnd> socket) {
                       if (!socket) return finish(socket.error());
                       take(std::move(*socket));
                       credentials_.has_tls() ? begin_tls() : begin_handshake();
                     });
}

void Greeter::answer(Descriptor socket, Handshake::Readiness ready) {
  ready_ = std::move(ready);
  take(std::move(socket));
  watch_->when(SocketWatch::Event::readable, [this] { look_for_tls(); });
}

void Greeter::take(Descriptor socket) {
  tune_connection(socket.get(), kPeerSilenceS);
  stream_ = SocketStream(std::move(socket));
  watch_.emplace(loop_, stream_.socket());
  deadline_.set(timeout_ms_, [this] {
    finish(LinkEnd{LinkEnd::Cause::unreachable, "the peer did not finish the greeting within " +
                                                    std::to_string(timeout_ms_) + " ms"});
  });
}

// A peer without TLS gets as far as the Handshake, which tells both sides what is wrong.
void Greeter::look_for_tls() {
  constexpr char kTlsHandshakeRecord = 0x16;
  if (!credentials_.has_tls()) return begin_handshake();
  char first = 0;
  if (::recv(stream_.socket(), &first, 1, MSG_PEEK) < 0 && errno == EAGAIN)
    return watch_->when(SocketWatch::Event::readable, [this] { look_for_tls(); });
  first == kTlsHandshakeRecord ? begin_tls() : begin_handshake();
}

void Greeter::begin_tls() {
  if (stream_.begin_tls(credentials_.new_tls_session(connector_.has_value())))
    return go_on_with_tls();
  finish(LinkEnd{LinkEnd::Cause::closed_here, "there is not enough memory for a TLS session"});
}

void Greeter::go_on_with_tls() {
  switch (stream_.tls()->shake_hands()) {
    case TlsStream::Step::done:
      return begin_handshake();
    case TlsStream::Step::want_read:
      return watch_->when(SocketWatch::Event::readable, [this] { go_on_with_tls(); });
    case TlsStream::Step::want_write:
      return watch_->when(SocketWatch::Event::writable, [this] { go_on_with_tls(); });
    case TlsStream::Step::failed:
      if (!stream_.tls()->failure().peer_has_no_tls) return finish(stream_.tls_end());
      return finish(LinkEnd{LinkEnd::Cause::rejected,
                            "the peer does not use TLS, but cluster_tls is set on this node"});
  }
}

void Greeter::begin_handshake() {
  Handshake::Setup setup{&credentials_, Handshake::fresh_nonce(), {}, {}};
  if (stream_.tls() != nullptr) setup.session = tls_session_key(stream_.tls()->session());
  if (setup.nonce.empty() || (stream_.tls() != nullptr && setup.session.empty()))
    return finish(LinkEnd{LinkEnd::Cause::closed_here, "OpenSSL failed: " + tls_error_text()});
  if (connector_) {
    handshake_ = Handshake::dial(std::move(setup), client_, first_secret_refused_);
  } else {
    handshake_ = Handshake::answer(std::move(setup), ready_);
  }
  exchange();
}

void Greeter::exchange() {
  for (;;) {
    unsent_ += handshake_->take_output();
    if (!unsent_.empty()) {
      const Transfer sent = stream_.write(as_bytes(unsent_));
      // If the peer has closed, the next read may still tell why.
      if (sent.end && sent.end->cause != LinkEnd::Cause::closed_by_peer) return finish(sent.end);
      unsent_.erase(0, sent.end ? unsent_.size() : sent.bytes);
      if (!unsent_.empty())
        return watch_->when(SocketWatch::Event::writable, [this] { exchange(); });
    }
    if (handshake_->wanted() == 0) return finish(handshake_->failure());
    std::array<std::byte, Handshake::kMessageBytesMax> room{};
    const Transfer got = stream_.read(std::span(room).first(handshake_->wanted()));
    if (got.end) return finish(got.end);
    if (got.bytes == 0) return watch_->when(SocketWatch::Event::readable, [this] { exchange(); });
    handshake_->receive(as_text({room.data(), got.bytes}));
  }
}

void Greeter::finish(std::optional<LinkEnd> failure) {
  deadline_.cancel();
  watch_.reset();
  if (handshake_ && handshake_->may_try_other_secret() &&
      !std::exchange(first_secret_refused_, true)) {
    stream_ = {};
    return connect();
  }
  const Done done = std::exchange(done_, nullptr);
  if (!failure) return done(Greeted{std::move(stream_), handshake_->client()});
  if (stream_.socket() >= 0) stream_.discard_input();
  stream_ = {};
  done(std::move(*failure));
}

}  // namespace tarry::transport
