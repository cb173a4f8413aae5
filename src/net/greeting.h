#pragma once

#include <memory>
#include <string>

#include "net/link_shard.h"
#include "tarrymq/io/tls_stream.h"
#include "tarrymq/runtime/shard_socket.h"
#include "tarrymq/session/connection.h"

namespace tarry {

/// What comes before AMQP on a new socket: the header of a proxy, the handshake of TLS. Makes the
/// link when all is well, else says why in the log and closes. Own shard; held by the LinkShard.
class Greeting final : public std::enable_shared_from_this<Greeting> {
 public:
  Greeting(LinkShard& links, Descriptor socket, const ListenerKind& kind, Connection::Peer peer);
  ~Greeting();
  /// If another node `passed` the client on, that node has already read any PROXY header.
  void start(bool passed);
  /// The HandshakeLine calls the first on its thread, and the second with the result on the shard.
  TlsStream::Step shake_hands();
  void after_step(TlsStream::Step step);
  /// Closes at once.
  void finish();
  /// The socket is a link's now.
  bool handed_over() const { return handed_over_; }

 private:
  enum class State : uint8_t { proxy_header, looking_for_proxy, tls, ending, over };

  void wait(uint32_t events);
  void go_on();
  void read_proxy_header();
  /// Nothing of what the proxy's neighbours say is believed.
  void look_for_proxy_header();
  void begin_tls();
  void join_line();
  void hand_over();
  void refuse(const std::string& why);
  void drain();

  LinkShard& links_;
  const ListenerKind& kind_;
  ShardSocket socket_;
  Connection::Peer peer_;
  std::string header_;  // of the proxy, as far as it has come
  std::unique_ptr<TlsStream> tls_;
  Timer deadline_;  // It is off while the greeting is in the HandshakeLine.
  SteadyTime due_, joined_;
  uint64_t steps_ = 0;  // of the TLS handshake, so far
  State state_ = State::proxy_header;
  bool handed_over_ = false;
};

}  // namespace tarry
