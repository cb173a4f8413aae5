#pragma once

#include <cstdint>
#include <string>

namespace tarry {

/// The port of a node to which a client has connected.
enum class ClientPort : uint8_t { amqp = 1, amqps = 2, http = 3, https = 4 };

/// A client's connection that another part of the cluster has accepted. None of the client's bytes
/// have been read from the socket, so a TLS handshake is still to come. A load balancer's PROXY
/// header has already been read, so whoever takes the client must not expect or believe one.
///
/// The socket does not block. With cluster_tls it is a UNIX socket at the end of a tunnel, so its
/// own addresses mean nothing and TCP options fail on it.
struct PassedClient {
  int socket = -1;  // Whoever takes the client owns it.
  ClientPort port = ClientPort::amqp;
  std::string peer_address, local_address;  // as the node saw them to which the client connected
  uint16_t peer_port = 0, local_port = 0;
  std::string via_node{};  // the name of that node, or "" if it is this one
};

}  // namespace tarry
