#pragma once

#include <string>

#include "tarrymq/io/connector.h"
#include "tarrymq/io/uri.h"

namespace tarry {

/// An HTTP proxy through which a server is reached.
struct HttpProxy {
  HostPort where;
  Connector::AddressCheck check;  // of the proxy's own addresses
  std::string login;              // a header that ends with CR LF, or ""
  /// It may look the server up itself. Otherwise it gets an address that was checked here.
  bool takes_name = false;
};

/// Reads the address of an HTTP proxy. The error does not quote it.
Result<LinkUri, std::string> parse_proxy(std::string_view text);
/// Returns the value for HttpProxy::login.
std::string proxy_login(const Uri& proxy);

/// Returns what the variable https_proxy or http_proxy says, or "" if no_proxy names the server.
std::string proxy_in_variables(const HostPort& server, bool tls);

/// Returns an address as text, without its port.
std::string numeric_host(const SocketAddress& address);
/// Reports whether an address is of this machine or of a private network.
bool is_private(const SocketAddress& address);

}  // namespace tarry
