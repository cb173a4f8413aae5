#include "cluster/transport/node_credentials.h"

#include <openssl/hmac.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

namespace tarry {

std::vector<std::string> NodeCredentials::secrets() const {
  const std::lock_guard lock(mutex_);
  return secrets_;
}

void NodeCredentials::set_secrets(std::vector<std::string> secrets) {
  const std::lock_guard lock(mutex_);
  secrets_ = std::move(secrets);
}

std::string NodeCredentials::sign(std::string_view secret, std::string_view text) {
  std::string proof(kProofBytes, '\0');
  const bool made = HMAC(EVP_sha256(), secret.data(), static_cast<int>(secret.size()),
                         reinterpret_cast<const unsigned char*>(text.data()), text.size(),
                         reinterpret_cast<unsigned char*>(proof.data()), nullptr) != nullptr;
  return made ? proof : std::string();
}

Result<void, std::string> NodeCredentials::load_tls(const TlsSettings& settings) {
  if (settings.cert.empty() || settings.key.empty())
    return std::string("cluster_tls requires tls_cert and tls_key");
  TlsSettings own;
  own.cert = settings.cert;
  own.key = settings.key;
  own.ciphersuites = settings.ciphersuites;
  own.min_version = "1.3";
  const auto opened = TlsContext::open(own, false);
  if (!opened) return opened.error();
  TlsContext::Made context = (*opened)->current();
  SSL_CTX_set_num_tickets(context.get(), 0);
  if (!settings.ca.empty()) {
    if (SSL_CTX_load_verify_file(context.get(), settings.ca.c_str()) != 1)
      return "tls_ca = \"" + settings.ca + "\": cannot read PEM certificates: " + tls_error_text();
    SSL_CTX_set_verify(context.get(), SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, nullptr);
    // A node shows its server certificate also when it dials.
    SSL_CTX_set_purpose(context.get(), X509_PURPOSE_ANY);
    X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(context.get()), X509_V_FLAG_PARTIAL_CHAIN);
  }
  const std::lock_guard lock(mutex_);
  tls_ = std::move(context);
  return {};
}

bool NodeCredentials::has_tls() const {
  const std::lock_guard lock(mutex_);
  return tls_ != nullptr;
}

TlsHandle NodeCredentials::new_tls_session(bool dialing) const {
  const std::lock_guard lock(mutex_);
  TlsHandle session(SSL_new(tls_.get()));
  if (!session) return nullptr;
  if (!dialing) {
    SSL_set_accept_state(session.get());
    return session;
  }
  if (SSL_set_ssl_method(session.get(), TLS_client_method()) != 1) return nullptr;
  SSL_set_connect_state(session.get());
  return session;
}

}  // namespace tarry
