#include "tarrymq/io/dialer.h"

#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include "tarrymq/runtime/connection_memory.h"

namespace tarry {
namespace {

constexpr int kSilenceS = 6;

/// Makes the session accept only a certificate for `host`.
bool expect_certificate_of(ssl_st* session, const std::string& host) {
  if (X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(session), host.c_str()) == 1) return true;
  return SSL_set1_host(session, host.c_str()) == 1 &&
         SSL_set_tlsext_host_name(session, host.c_str()) == 1;
}

}  // namespace

Dialer::Dialer(EventLoop& loop, const DialTarget& target, Done done)
    : loop_(loop),
      target_(target),
      done_(std::move(done)),
      connector_(
          loop, target.where, target.timeout_ms,
          [this](Result<Descriptor, LinkEnd> socket) {
            socket ? on_connected(std::move(*socket)) : finish(socket.error().text);
          },
          target.check) {}

void Dialer::on_connected(Descriptor socket) {
  tune_connection(socket.get(), kSilenceS);
  if (target_.sockets > 0)
    limit_socket_buffers(socket.get(), connection_memory.limit, target_.sockets);
  stream_ = SocketStream(std::move(socket));
  if (!target_.tls) return finish({});
  watch_.emplace(loop_, stream_.socket());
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
  SSL_CTX_set_mode(context.get(), SSL_MODE_ENABLE_PARTIAL_WRITE |
                                      SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER |
                                      SSL_MODE_RELEASE_BUFFERS);
  SSL_CTX_set_verify(context.get(), files.verify ? SSL_VERIFY_PEER : SSL_VERIFY_NONE, nullptr);
  X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(context.get()), X509_V_FLAG_PARTIAL_CHAIN);
  if (files.ca.empty()) {
    SSL_CTX_set_default_verify_paths(context.get());
  } else if (SSL_CTX_load_verify_file(context.get(), files.ca.c_str()) != 1) {
    return files.ca_name +
           (" = \"" + files.ca + "\": cannot read PEM certificates: " + tls_error_text());
  }
  if (files.cert.empty()) return context;
  const std::string error = use_certificate(context.get(), files.cert_name, files.cert,
                                            files.key_name, files.key, files.passphrase);
  if (!error.empty()) return error;
  return context;
}

}  // namespace tarry
