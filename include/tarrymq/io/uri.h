#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/io/socket_address.h"

namespace tarry {

/// The address of one end of a link.
struct LinkUri {
  /// `local` is amqp:// without a host, which stands for this broker.
  enum class Scheme : uint8_t { local, amqp, http };

  /// The error does not quote the text, which may hold a password.
  static Result<LinkUri, std::string> parse(std::string_view text);
  /// Reports whether it certainly leads to this broker, which listens on `ports`.
  bool is_here(const std::vector<uint16_t>& ports) const;

  Scheme scheme = Scheme::local;
  bool tls = false;
  HostPort where;
  std::optional<std::string> user, password, vhost;
  std::string path, query;  // of a URL, ready to be sent; the query begins with "?"
  std::string shown;        // without the login, the query and the path of a URL

  int64_t heartbeat_s = 30, connection_timeout_ms = 10'000;
  std::vector<std::string>
      mechanisms;       // PLAIN or EXTERNAL; the first that the server offers counts
  std::string ignored;  // the quoted names of the parameters that are unknown
  bool verify = true;
  std::string ca_file, cert_file, key_file, key_password, tls_name;
};

/// Encodes what may not be in the target of an HTTP request, and leaves the rest as it is.
std::string request_target(std::string_view text);

}  // namespace tarry
