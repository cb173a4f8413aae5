#include "perf/tls.h"

#include <openssl/ssl.h>

#include "perf/link.h"

namespace tarry::perf {

std::unique_ptr<TlsStream> connect_tls(int fd, const std::string& name) {
  static SSL_CTX* const context = SSL_CTX_new(TLS_client_method());
  auto tls = TlsStream::begin(TlsHandle(SSL_new(context)), fd);
  if (!tls) die("cannot initialize TLS");
  SSL_set_options(tls->session(), SSL_OP_IGNORE_UNEXPECTED_EOF);
  SSL_set_tlsext_host_name(tls->session(), name.c_str());
  SSL_set_connect_state(tls->session());
  if (tls->shake_hands() == TlsStream::Step::done) return tls;
  const std::string& why = tls->failure().text;
  die("TLS handshake: " + (why.empty() ? "the broker closed the socket" : why));
}

}  // namespace tarry::perf
