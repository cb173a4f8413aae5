#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/runtime/passed_client.h"
#include "tarrymq/runtime/result.h"

namespace tarry {

class NodeCredentials;

struct ClientFrontOptions {
  std::shared_ptr<const NodeCredentials> credentials;  // from TcpNetwork::credentials()
  std::string node;  // this node's name, which the leader gets as PassedClient::via_node
  std::vector<std::string> addresses;  // numeric
  /// The ports to listen on. Leave out those that are turned off, because 0 takes any free port.
  std::map<ClientPort, uint16_t> ports;
  /// The settings proxy_protocol_trusted_sources and http_proxy_protocol_trusted_sources.
  std::string amqp_proxy_sources, http_proxy_sources;
  int64_t handshake_timeout_ms = 10'000;  // for a load balancer's PROXY header
  int64_t hold_ms = 10'000;
  /// Further connections are closed at once. Each connection takes two descriptors.
  size_t amqp_connections_max = 10'000, http_connections_max = 1'024;
  /// Gets the HTTP and HTTPS clients that no leader took in time. If it is empty, they are closed.
  std::function<void(PassedClient)> on_overdue_http;
};

/// Listens on the client ports of a node that does not lead, and passes each connection on to the
/// leader. It holds a new connection for up to `hold_ms` while no leader takes it. While no leader
/// is known, it holds HTTP connections only until `hold_ms` after it last knew one.
///
/// A node that is elected uses it in this order, so that its ports are closed only for an instant:
///  1. It calls set_leader(std::nullopt) and recovers its store. The front still listens and holds
///     new clients, so the daemon must not probe these ports.
///  2. It calls stop_listening() immediately before the daemon binds the ports.
///  3. It calls release_clients() when the daemon serves.
///
/// Any thread may call it. Its callbacks run on its own thread, and must neither block nor call it.
/// The destructor closes all connections that it still has.
class ClientFront {
 public:
  /// Listens at once. The error is a line for the operator that names the setting of the port.
  static Result<std::unique_ptr<ClientFront>, std::string> open(ClientFrontOptions options);
  virtual ~ClientFront() = default;

  /// Returns the number that a port has got, or 0 if the options did not have that port.
  virtual uint16_t port(ClientPort which) const = 0;
  /// Names the leader's cluster port as "host:port", or says that no leader is known. Any change
  /// closes the connections that were passed on. It does not block.
  virtual void set_leader(std::optional<std::string> address) = 0;
  /// Accepts the clients that wait in the kernel, and returns when the ports are free.
  virtual void stop_listening() = 0;
  /// Gives the clients that it holds to `take`. A client whose load balancer has not finished its
  /// PROXY header follows later, so `take` must stay valid until the front is destroyed.
  virtual void release_clients(std::function<void(PassedClient)> take) = 0;
};

}  // namespace tarry
