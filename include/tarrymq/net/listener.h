#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <memory>
#include <semaphore>
#include <string>
#include <vector>

#include "tarrymq/io/networks.h"
#include "tarrymq/io/tls.h"
#include "tarrymq/queue/connection_home.h"
#include "tarrymq/runtime/descriptor.h"
#include "tarrymq/runtime/passed_client.h"
#include "tarrymq/runtime/result.h"
#include "tarrymq/session/connection.h"
#include "tarrymq/session/connection_list.h"

namespace tarry {

struct ListenAddress {
  std::vector<std::string> hosts;   // numeric addresses
  uint16_t port = 0;                // 0: any free one
  const TlsContext* tls = nullptr;  // AMQPS; null: without TLS. Outlives the listener
  const Networks* proxy_sources =
      nullptr;  // who begins with a PROXY header; null: nobody. Outlives the listener
};

/// The progress of AmqpListener::catch_up(). Any thread may use it.
struct CatchUp {
  std::atomic<size_t> left{1};
  std::atomic<uint64_t> reads{0};
  std::binary_semaphore done{0};  // It is released when all connections have caught up.

  void end_one() {
    if (--left == 0) done.release();
  }
};

/// AMQP over TCP: accepts on the first shard and hands the sockets to all shards in turn. Each
/// socket becomes a link that owns its Connection and lives on its shard. Life: open() (bound and
/// listening, so that a port in use is known at once), start(), connections come as the shards run,
/// stop(), and destroy it after the shards have stopped.
class AmqpListener {
 public:
  /// What is not owned outlives the listener. The error is a line for the operator.
  static Result<std::unique_ptr<AmqpListener>, std::string> open(
      std::vector<ConnectionHome*> homes, AccessPort& access, ConnectionList& list,
      const SessionSettings& settings, const std::vector<ListenAddress>& addresses);
  ~AmqpListener();
  AmqpListener(const AmqpListener&) = delete;
  AmqpListener& operator=(const AmqpListener&) = delete;

  /// The ports in the order of the addresses (what a port 0 became).
  const std::vector<uint16_t>& ports() const;

  /// Beyond so many open sockets a new one is closed at once, counted (runtime/limit_hits.h) and
  /// logged now and then, unless a publisher that an alarm has stopped can make room. Any thread.
  void set_connections_max(size_t count);
  /// Counts so many sockets that the broker has opened itself against that limit. Any thread.
  void set_outgoing(size_t count);
  /// Takes connections from here on; those who knocked since open() have waited. Any thread, once.
  void start();
  /// Treats a client of another node as if it had connected to the same port here. It closes the
  /// socket if there is no such port, or after stop(). Any thread may call it after start().
  void adopt(PassedClient client);
  /// Does the same for the local end of a link, which has the rights of `owner`.
  void adopt_link(Descriptor socket, std::string owner);
  /// Ends the connections that the named node has passed on. Any thread may call it.
  void abort_clients_of(const std::string& node);
  /// No new connections from here on, nor after a start() to come; those that are open stay. Any
  /// thread.
  void stop();
  /// Lets every connection handle what has reached its socket, even during an alarm. Any thread may
  /// call it.
  std::shared_ptr<CatchUp> catch_up();
  /// Closes every socket at once, those in the handshake included; the connections give back what
  /// is unacknowledged. Any thread; `done` runs on the first shard when all shards have done so.
  void abort_all(std::function<void()> done);
  /// Sockets that are open, in whatever state. Any thread.
  size_t open_links() const;

 private:
  struct Impl;
  explicit AmqpListener(std::unique_ptr<Impl> impl);
  std::unique_ptr<Impl> impl_;
};

}  // namespace tarry
