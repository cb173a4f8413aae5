#pragma once

#include <memory>
#include <mutex>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/io/socket_stream.h"
#include "tarrymq/io/tls.h"

namespace tarry {

/// What a node proves its membership with. Any thread may use it.
class NodeCredentials {
 public:
  static constexpr size_t kProofBytes = 32;

  NodeCredentials(std::string cluster_name, std::vector<std::string> secrets)
      : cluster_name_(std::move(cluster_name)), secrets_(std::move(secrets)) {}

  const std::string& cluster_name() const { return cluster_name_; }
  /// There is at least one.
  std::vector<std::string> secrets() const;
  void set_secrets(std::vector<std::string> secrets);
  /// Returns the HMAC-SHA256 of `text` under the secret, or "" if OpenSSL fails.
  static std::string sign(std::string_view secret, std::string_view text);

  /// Turns TLS on, or replaces the certificates. An error changes nothing.
  Result<void, std::string> load_tls(const TlsSettings& settings);
  bool has_tls() const;
  /// Returns null if there is no memory.
  TlsHandle new_tls_session(bool dialing) const;

 private:
  const std::string cluster_name_;
  mutable std::mutex mutex_;
  std::vector<std::string> secrets_;
  TlsContext::Made tls_;
};

}  // namespace tarry
