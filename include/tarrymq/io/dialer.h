#pragma once

#include <functional>
#include <optional>
#include <string>

#include "tarrymq/io/connector.h"
#include "tarrymq/io/socket_stream.h"
#include "tarrymq/io/tls.h"

namespace tarry {

/// A server, and how to connect to it.
struct DialTarget {
  /// What the caller adds to the text of a failure that has this likely cause.
  struct Advice {
    const char *has_no_tls = "", *needs_no_tls = "", *needs_tls = "", *untrusted_server = "",
               *untrusted_client = "";
  };
  HostPort where;
  TlsContext::Made tls;  // null without TLS
  int64_t timeout_ms = 0;
  Advice advice{};
  Connector::AddressCheck check{};
  std::string tls_name{};  // the name that the certificate must have, if it is not the host
  size_t sockets = 0;  // If it is not 0, the kernel's buffers are limited as for one of so many.
};

/// Connects to a server and shakes hands if that uses TLS. Its owner limits the time.
class Dialer {
 public:
  using Done = std::function<void(Result<SocketStream, std::string>)>;
  /// `target` outlives the dialer.
  Dialer(EventLoop& loop, const DialTarget& target, Done done);

 private:
  void on_connected(Descriptor socket);
  void go_on_with_tls();
  void finish(const std::string& fault);

  EventLoop& loop_;
  const DialTarget& target_;
  Done done_;
  Connector connector_;
  SocketStream stream_;
  std::optional<SocketWatch> watch_;
};

/// The files of the client's side of TLS. Errors call them by the three names.
struct ClientTlsFiles {
  const char *ca_name, *cert_name, *key_name;
  std::string ca, cert, key, passphrase{};  // Without `ca`, the system's authorities count.
  bool verify = true;
};
Result<TlsContext::Made, std::string> open_client_tls(const ClientTlsFiles& files);

}  // namespace tarry
