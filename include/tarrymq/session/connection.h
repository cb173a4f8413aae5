#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <string>

#include "tarrymq/queue/connection_home.h"
#include "tarrymq/runtime/bytes.h"
#include "tarrymq/session/outbound_port.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

class BodyFiles;
class ConnectionList;
class LeadCheck;
class ShardLoads;

/// Limits and offers of the AMQP listener; from the settings.
struct SessionSettings {
  uint32_t frame_max = 131072;  // offered; a client may go down to 4096
  uint16_t channel_max = 2047;
  uint16_t heartbeat_s = 60;  // offered; 0: none
  uint64_t max_message_bytes = 128ull << 20;
  ShardLoads* shard_loads = nullptr;  // set by the listener; without it, connections stay put
  uint32_t handshake_timeout_ms = 10'000;
  uint32_t outbound_high_bytes = 1 << 20;  // above it consumers pause
  /// Takes large bodies and long transactions. It may be null while nothing limits their memory.
  BodyFiles* body_files = nullptr;
  uint64_t large_message_bytes = UINT64_MAX;  // a larger body goes to a file
  LeadCheck* lead_check = nullptr;            // It is null on a single node.
};

/// One AMQP connection: the protocol's state machine from header to close, its channels, and the
/// deliveries out of it. Knows no sockets: bytes come in by on_bytes, leave through the port. Own
/// shard. Owned by net's link.
class Connection {
 public:
  struct Peer {
    std::string host;  // as text
    uint16_t port = 0, local_port = 0;
    bool loopback = false;
    std::shared_ptr<const TlsFacts> tls{};  // null: without TLS
    std::string local_host{};               // as text
    std::string via_node{};                 // as in PassedClient
    /// It is the local end of a link, which needs no password. This is its LinkRecord::owner.
    std::optional<std::string> link_owner{};
  };

  /// All references outlive the connection. `list`: where it is listed while open.
  static std::unique_ptr<Connection> create(ConnectionHome& home, AccessPort& access,
                                            const SessionSettings& settings, Peer peer,
                                            OutboundPort& port, ConnectionList& list);
  virtual ~Connection() = default;  // gives everything unacknowledged back

  virtual ConnectionId id() const = 0;
  /// Bytes as they came, `bytes` = what was not consumed before plus what is new; borrowed for the
  /// call. Returns how many were consumed: less than all when a frame is incomplete or after it
  /// asked the port to stop reading.
  virtual size_t on_bytes(ByteSpan bytes) = 0;
  /// Returns n if no queue got more than an nth of the bytes that were last published together.
  virtual size_t publish_width() const = 0;
  /// The socket took some of outbound().
  virtual void on_sent() = 0;
  /// The peer is gone, but some of its input may be unread, and the port discards all output from
  /// now on. Returns false if the connection has no use for that input.
  virtual bool outlive_peer() = 0;
  /// While this is on, an alarm does not stop the input. Returns false unless the connection is
  /// open.
  virtual bool ignore_alarms(bool on) = 0;
  /// The port has lost its peer. If this returns false, the connection still has work to do in
  /// slices, such as a commit or giving much back to the queues. It calls OutboundPort::abort()
  /// when the port should ask again.
  virtual bool ready_to_end() = 0;
  /// The peer closed, the socket failed, or close_after_flush finished. Nothing is sent any more.
  /// Work that is left is done at once, except for a commit.
  virtual void on_closed() = 0;
  /// From the broker: connection.close with this code and text (320 at shutdown or by the
  /// administrator), then closed.
  virtual void close(uint16_t code, std::string text) = 0;
  /// An alarm: connection.blocked to one that has published, or does so while it is on; from the
  /// latter nothing is read until it is over (connection.unblocked).
  virtual void set_blocked(bool blocked, std::string reason) = 0;
  /// Begins a move to another shard. The connection stays if it is waiting for something.
  virtual void move_to(ConnectionHome& home) = 0;
};

}  // namespace tarry
