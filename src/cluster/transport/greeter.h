#pragma once

#include <functional>
#include <memory>
#include <optional>

#include "cluster/transport/handshake.h"
#include "tarrymq/io/connector.h"
#include "tarrymq/io/event_loop.h"
#include "tarrymq/io/socket_stream.h"

namespace tarry::transport {

/// A connection whose peer has proved the secret.
struct Greeted {
  SocketStream stream;
  std::optional<PassedClient> client;  // whom the peer passes on; it has no socket yet
};

/// Takes a connection between two nodes through TLS and the Handshake. The credentials must outlive
/// it.
class Greeter {
 public:
  using Done = std::function<void(Result<Greeted, LinkEnd>)>;
  Greeter(EventLoop& loop, const NodeCredentials& credentials, int64_t timeout_ms, Done done);

  /// Connects to another node, for a link or to pass `client` on. If that node refuses the first of
  /// two secrets, it connects once more with the second.
  void dial(const HostPort& where, int64_t connect_timeout_ms, std::optional<PassedClient> client);
  void answer(Descriptor socket, Handshake::Readiness ready);

 private:
  void connect();
  void take(Descriptor socket);
  void look_for_tls();
  void begin_tls();
  void go_on_with_tls();
  void begin_handshake();
  void exchange();
  void finish(std::optional<LinkEnd> failure);

  EventLoop& loop_;
  const NodeCredentials& credentials_;
  const int64_t timeout_ms_;
  Done done_;
  std::optional<Connector> connector_;  // only on the side that dials
  HostPort where_;
  int64_t connect_timeout_ms_ = 0;
  bool first_secret_refused_ = false;
  std::optional<PassedClient> client_;
  Handshake::Readiness ready_;
  SocketStream stream_;
  std::optional<SocketWatch> watch_;
  LoopTimer deadline_;
  std::optional<Handshake> handshake_;
  std::string unsent_;
};

}  // namespace tarry::transport
