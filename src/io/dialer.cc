#include "tarrymq/io/dialer.h"

#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include <array>

#include "io/http_answer.h"
#include "tarrymq/io/texts.h"
#include "tarrymq/runtime/connection_memory.h"

namespace tarry {
namespace {

constexpr char kNameAdvice[] =
    "; the proxy gets an address in place of the name, unless link_allowed_hosts has that name";

/// Makes the session accept only a certificate for `host`.
bool expect_certificate_of(ssl_st* session, const std::string& host) {
  if (X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(session), host.c_str()) == 1) return true;
  return SSL_set1_host(session, host.c_str()) == 1 &&
         SSL_set_tlsext_host_name(session, host.c_str()) == 1;
}

}  // namespace

Dialer::Dialer(EventLoop& loop, const DialTarget& target, Done done)
    : loop_(loop), target_(target), done_(std::move(done)) {
  if (!target.proxy) {
    connect(target.where, target.check);
    return;
  }
  // Behind a proxy, the resolver often knows no outside names, or does not answer.
  lookup_deadline_.emplace(loop).set(target.proxy->takes_name ? 1000 : 6000, [this] {
    check_behind_proxy(std::string("cannot resolve the host name in time"));
  });
  lookup_.emplace(loop, target.where,
                  [this](const SocketAddresses& found) { check_behind_proxy(found); });
}

Dialer::~Dialer() = default;

void Dialer::check_behind_proxy(const SocketAddresses& found) {
  lookup_.reset();
  lookup_deadline_.reset();
  const HttpProxy& proxy = *target_.proxy;
  if (!found && !proxy.takes_name) return finish(found.error() + kNameAdvice);
  HostPort end = target_.where;
  if (found) {
    std::string refusal;
    const SocketAddress* allowed = nullptr;  // IPv4 if possible, which every proxy can reach
    for (const SocketAddress& address : *found) {
      if (std::string why = target_.check ? target_.check(address) : ""; !why.empty())
        refusal = std::move(why);
      else if (!allowed || allowed->storage.ss_family != AF_INET)
        allowed = &address;
    }
    forbidden_ = !allowed;
    if (forbidden_) return finish(refusal);
    if (!proxy.takes_name || !refusal.empty()) end.host = numeric_host(*allowed);
  }
  // A proxy takes the header Host from the URL, so only a tunnel can have an address and a name.
  if (target_.tls || end != target_.where) tunnel_end_ = std::move(end);
  connect(proxy.where, proxy.check);
}

void Dialer::connect(const HostPort& where, const Connector::AddressCheck& check) {
  const auto done = [this](Result<Descriptor, LinkEnd> socket) {
    if (socket) return on_connected(std::move(*socket));
    forbidden_ = socket.error().cause == LinkEnd::Cause::rejected;
    finish((target_.proxy ? "the proxy: " : "") + socket.error().text);
  };
  connector_.emplace(loop_, where, target_.timeout_ms, done, check);
}

void Dialer::on_connected(Descriptor socket) {
  tune_connection(socket.get(), target_.silence_s);
  if (target_.sockets > 0)
    limit_socket_buffers(socket.get(), connection_memory.limit, target_.sockets);
  stream_ = SocketStream(std::move(socket));
  if (!target_.tls && !tunnel_end_) return finish({});
  watch_.emplace(loop_, stream_.socket());
  if (!tunnel_end_) return begin_tls();
  const std::string end = tunnel_end_->text();
  const std::string request =
      "CONNECT " + end + " HTTP/1.1\r\nHost: " + end + "\r\n" + target_.proxy->login + "\r\n";
  if (stream_.write(as_bytes(request)).bytes != request.size())
    return finish("the proxy does not take the request for a tunnel");
  proxy_answer_ = std::make_unique<HttpAnswerReader>(0);
  read_proxy_answer();
}

/// The server behind the tunnel sends nothing before it is asked, so this cannot read too much.
void Dialer::read_proxy_answer() {
  std::array<std::byte, 4 << 10> room;
  const Transfer got = stream_.read(room);
  const std::string fault =
      got.end ? got.end->text : proxy_answer_->feed(as_text({room.data(), got.bytes}));
  if (!proxy_answer_->has_header()) {
    if (!fault.empty()) return finish("the proxy: " + fault);
    return watch_->when(SocketWatch::Event::readable, [this] { read_proxy_answer(); });
  }
  const HttpClient::Answer answer = std::exchange(proxy_answer_, nullptr)->take();
  if (answer.status / 100 == 2) return target_.tls ? begin_tls() : finish({});
  const bool may_want_name = answer.status == 403 && *tunnel_end_ != target_.where;
  finish("the proxy has refused a tunnel: " + peer_text(answer.first_line) +
         (may_want_name ? kNameAdvice : ""));
}

void Dialer::begin_tls() {
  const std::string& name = target_.tls_name.empty() ? target_.where.host : target_.tls_name;
  if (!stream_.begin_tls(TlsHandle(SSL_new(target_.tls.get()))) ||
      !expect_certificate_of(stream_.tls()->session(), name))
    return finish("cannot begin a TLS session: " + tls_error_text());
  SSL_set_connect_state(stream_.tls()->session());
  go_on_with_tls();
}

void Dialer::go_on_with_tls() {
  switch (stream_.tls()->shake_hands()) {
    case TlsStream::Step::done:
      return finish({});
    case TlsStream::Step::want_read:
      return watch_->when(SocketWatch::Event::readable, [this] { go_on_with_tls(); });
    case TlsStream::Step::want_write:
      return watch_->when(SocketWatch::Event::writable, [this] { go_on_with_tls(); });
    case TlsStream::Step::failed:
      break;
  }
  const DialTarget::Advice& advice = target_.advice;
  if (stream_.tls()->failure().peer_has_no_tls)
    return finish(std::string("the server does not use TLS") + advice.has_no_tls);
  const LinkEnd end = stream_.tls_end();
  if (end.cause != LinkEnd::Cause::rejected) return finish(end.text + advice.needs_no_tls);
  const bool trusted = SSL_get_verify_result(stream_.tls()->session()) == X509_V_OK;
  finish(end.text + (trusted ? advice.untrusted_client : advice.untrusted_server));
}

void Dialer::finish(const std::string& fault) {
  watch_.reset();
  const Done done = std::exchange(done_, nullptr);
  fault.empty() ? done(std::move(stream_)) : done(fault);
}

Result<TlsContext::Made, std::string> open_client_tls(const ClientTlsFiles& files) {
  TlsContext::Made context(SSL_CTX_new(TLS_client_method()), SSL_CTX_free);
  if (!context) return "cannot initialize TLS: " + tls_error_text();
  SSL_CTX_set_min_proto_version(context.get(), TLS1_2_VERSION);
  SSL_CTX_set_options(context.get(), SSL_OP_NO_RENEGOTIATION | SSL_OP_IGNORE_UNEXPECTED_EOF);
  SSL_CTX_set_verify(context.get(), files.verify ? SSL_VERIFY_PEER : SSL_VERIFY_NONE, nullptr);
  X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(context.get()), X509_V_FLAG_PARTIAL_CHAIN);
  if (files.ca.empty()) {
    SSL_CTX_set_default_verify_paths(context.get());
  } else if (SSL_CTX_load_verify_file(context.get(), files.ca.c_str()) != 1) {
    return files.ca_name +
           (" = \"" + files.ca + "\": cannot read PEM certificates: " + tls_error_text());
  }
  if (files.cert.empty()) return context;
  std::string error = use_certificate(context.get(), files.cert_name, files.cert,
                                      files.key_name, files.key, files.passphrase);
  if (!error.empty()) return error;
  return context;
}

}  // namespace tarry
