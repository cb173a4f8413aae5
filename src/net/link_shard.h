#pragma once

#include <atomic>
#include <memory>
#include <optional>
#include <unordered_map>
#include <vector>

#include "net/handshake_line.h"
#include "tarrymq/io/networks.h"
#include "tarrymq/io/tls.h"
#include "tarrymq/io/tls_stream.h"
#include "tarrymq/net/listener.h"
#include "tarrymq/queue/connection_home.h"
#include "tarrymq/runtime/descriptor.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/session/connection.h"
#include "tarrymq/session/connection_list.h"

namespace tarry {

class TcpLink;
class Greeting;

/// What sockets of one listener have in common. Outlives them; immutable.
struct ListenerKind {
  const TlsContext* tls = nullptr;          // null: none
  const Networks* proxy_sources = nullptr;  // who sends PROXY headers; null or empty: nobody
};

class LinkShard;

/// What the links of all shards share. Any shard may use it.
struct LinkShards {
  std::atomic<size_t> open_links{0};
  std::atomic<uint64_t> departures{0}, arrivals{0};  // of links that move
  std::vector<std::unique_ptr<LinkShard>> all;       // in the order of the shards' ids

  LinkShard& of(const Shard& shard) const { return *all[shard.id().value]; }
};

/// What the links of one shard share: the receive buffer and the set of them. Own shard.
class LinkShard {
 public:
  /// Most that one recv takes of one connection in a turn.
  static constexpr size_t kReceiveBytes = 256 << 10;
  /// While messages are small: a turn takes in no more than it can hand on, or consumers would
  /// starve.
  static constexpr size_t kSmallReceiveBytes = 64 << 10;
  /// Publishes for several queues are read in up to this many times as much. With more, a single
  /// read would often make its publisher wait for another shard.
  static constexpr size_t kWidthMax = 3;
  static_assert(kSmallReceiveBytes * kWidthMax <= kReceiveBytes);
  /// While many connections hold input at once (ConnectionMemory::input).
  static constexpr size_t kTightReceiveBytes = 8 << 10;
  static constexpr size_t kSmallFrameBytes = 8 << 10;
  /// A link keeps at most this much of a partial frame beside the shared buffer; beyond it receives
  /// into its own.
  static constexpr size_t kCopiedBytes = 64 << 10;

  LinkShard(ConnectionHome& home, AccessPort& access, ConnectionList& list,
            const SessionSettings& settings, LinkShards& shared, bool has_tls);
  ~LinkShard();

  /// Takes a connected socket over, which counts among `open_links` already. On the shard.
  /// `passed` describes a client that connected to another node.
  void adopt(Descriptor socket, const ListenerKind& kind, std::optional<Connection::Peer> passed);
  /// AMQP begins.
  void begin(Descriptor socket, Connection::Peer peer, std::unique_ptr<TlsStream> tls);
  void catch_up(const std::shared_ptr<CatchUp>& progress);
  void abort_all();
  /// Clients that are still in their greeting hold nothing, and are left to its timeout.
  void abort_clients_of(const std::string& node);

  ConnectionHome& home() { return home_; }
  Shard& shard() { return home_.shard(); }
  AccessPort& access() { return access_; }
  ConnectionList& list() { return list_; }
  const SessionSettings& settings() const { return settings_; }
  std::byte* buffer() { return buffer_.data(); }

  /// Only for a listener with TLS.
  HandshakeLine& handshakes() { return *handshakes_; }
  LinkShards& shared() { return shared_; }

  /// A link that moves is on no shard between these two calls.
  std::shared_ptr<TcpLink> see_off(TcpLink& link);
  void welcome(std::shared_ptr<TcpLink> link);
  void remove(TcpLink& link);
  void remove(Greeting& greeting);

 private:
  ConnectionHome& home_;
  AccessPort& access_;
  ConnectionList& list_;
  const SessionSettings& settings_;
  LinkShards& shared_;
  std::vector<std::byte> buffer_;
  std::unordered_map<TcpLink*, std::shared_ptr<TcpLink>> links_;
  std::unordered_map<Greeting*, std::shared_ptr<Greeting>> greetings_;
  const std::unique_ptr<HandshakeLine> handshakes_;
};

}  // namespace tarry
