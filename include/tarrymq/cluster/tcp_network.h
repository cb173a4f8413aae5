#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/cluster/link.h"
#include "tarrymq/io/tls.h"
#include "tarrymq/runtime/passed_client.h"
#include "tarrymq/runtime/result.h"

namespace tarry {

class NodeCredentials;

struct TcpNetworkOptions {
  std::vector<std::string> addresses;  // numeric
  uint16_t port = 0;                   // 0 takes any free port.
  std::string cluster_name;
  std::vector<std::string> secrets;  // The node shows the first one, and accepts each.
  /// Encrypts links and passed clients. Only `cert`, `key`, `ca` and `ciphersuites` are used.
  std::optional<TlsSettings> tls;
  int64_t connect_timeout_ms = 1'500;  // for each address of a host
  int64_t greeting_timeout_ms = 5'000;
  /// When this many connections have not proved the secret yet, a new one replaces the oldest.
  size_t greetings_max = 192;
  /// With `tls`, a passed client takes two descriptors in addition to its socket. Clients beyond
  /// this number keep waiting at the node to which they connected.
  size_t tunnels_max = SIZE_MAX;
};

/// A node's cluster port, and its links to other nodes (src/cluster/transport/README.md). Any
/// thread may call it, but its own callbacks must not destroy it. The process must ignore SIGPIPE.
///
/// The destructor closes the port before it closes the links. It drops the receiver of a dial()
/// that is made while it runs, without a call.
class TcpNetwork : public Network {
 public:
  /// Listens at once. The error is a line for the operator.
  static Result<std::unique_ptr<TcpNetwork>, std::string> open(const TcpNetworkOptions& options);

  virtual uint16_t port() const = 0;
  /// `take` gets the clients that other nodes pass on. It runs on the network's thread and must not
  /// block. While it is empty, as at first, the other nodes keep holding their clients. When this
  /// call returns, the previous function is no longer running.
  virtual void take_clients(std::function<void(PassedClient)> take) = 0;
  /// Reads the certificates again, for new connections. An error changes nothing. It does nothing
  /// on a network without TLS.
  virtual Result<void, std::string> reload_tls(const TlsSettings& settings) = 0;
  /// Replaces the secrets for new connections. There must be at least one.
  virtual void set_secrets(std::vector<std::string> secrets) = 0;
  /// Returns what a ClientFront needs to prove that it belongs to the cluster.
  virtual std::shared_ptr<const NodeCredentials> credentials() const = 0;
};

}  // namespace tarry
