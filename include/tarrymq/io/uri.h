#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "tarrymq/io/socket_address.h"

namespace tarry {

/// Returns nothing if a percent sign is not followed by two hexadecimal digits.
std::optional<std::string> percent_decode(std::string_view text, bool plus_is_space);
/// Encodes all but RFC 3986's unreserved characters and those in `kept`.
std::string percent_encode(std::string_view text, const char* kept = "");

using QueryPairs = std::vector<std::pair<std::string, std::string>>;
/// Appends the decoded names and values. Returns false if a percent sign is misplaced.
bool parse_query(std::string_view text, QueryPairs& out);

/// What one option, setting or key takes as a URI.
struct UriForm {
  std::string_view scheme;  // "amqp" or "http", to which TLS adds an s
  std::string_view example;
  uint16_t port = 0, tls_port = 0;
  std::string_view usual_scheme{}, usual_host{};  // If one is given, the text may leave it out.
};

/// A broker as a command takes it. Without a host, it is on the command's machine.
inline constexpr UriForm kBrokerForm{
    "amqp", "amqp://user:password@host:5672/vhost", 5672, 5671, "", "localhost"};
inline constexpr UriForm kUrlForm{"http", "https://host:8443/path", 80, 443};

struct Uri {
  /// The error ends with the form's example. It does not quote the text, which may hold a password.
  static Result<Uri, std::string> parse(std::string_view text, const UriForm& form);

  bool tls = false;
  HostPort where;  // It is empty for amqp:// without a server, unless the form has a usual host.
  std::optional<std::string> user, password, vhost;
  std::string path, query;  // ready to be sent; the query begins with "?", and AMQP has no path
  std::string shown;        // without the login, the query and the path of a URL
};

/// The address of one end of a link. The query of an AMQP URI has become the options.
struct LinkUri : Uri {
  /// `local` is amqp:// without a host, which stands for this broker.
  enum class Scheme : uint8_t { local, amqp, http };

  /// Takes a broker or a URL.
  static Result<LinkUri, std::string> parse(std::string_view text);
  static Result<LinkUri, std::string> parse(std::string_view text, const UriForm& form);
  /// Reports whether it certainly leads to this broker, which listens on `ports`.
  bool is_here(const std::vector<uint16_t>& ports) const;

  Scheme scheme = Scheme::local;
  int64_t heartbeat_s = 30, connection_timeout_ms = 10'000;
  std::vector<std::string> mechanisms;  // PLAIN or EXTERNAL; the first that is offered counts
  std::string ignored;                  // the quoted names of the parameters that are unknown
  bool verify = true;
  std::string ca_file, cert_file, key_file, key_password, tls_name;
};

/// Encodes what may not be in the target of an HTTP request, and leaves the rest as it is.
std::string request_target(std::string_view text);

}  // namespace tarry
