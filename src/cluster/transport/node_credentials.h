#pragma once

#include <memory>
#include <mutex>
#include <string>
#include <string_view>

#include "cluster/transport/socket_stream.h"
#include "tarrymq/runtime/tls.h"

namespace tarry {

/// What a node proves its membership with. Any thread may use it.
class NodeCredentials {
 public:
  static constexpr size_t kProofBytes = 32;

  NodeCredentials(std::string cluster_name, std::string secret)
      : cluster_name_(std::move(cluster_name)), secret_(std::move(secret)) {}

  const std::string& cluster_name() const { return cluster_name_; }
  /// Returns the HMAC-SHA256 of `text` under the secret, or "" if OpenSSL fails.
  std::string sign(std::string_view text) const;

  /// Turns TLS on, or replaces the certificates. An error changes nothing.
  Result<void, std::string> load_tls(const TlsSettings& settings);
  bool has_tls() const;
  /// Returns null if there is no memory.
  transport::TlsHandle new_tls_session(bool dialing) const;

 private:
  const std::string cluster_name_, secret_;
  mutable std::mutex mutex_;
  TlsContext::Made tls_;
};

}  // namespace tarry
