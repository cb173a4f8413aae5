#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "tarrymq/broker/objects.h"
#include "tarrymq/io/allowed_hosts.h"
#include "tarrymq/queue/queue_shard.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/result.h"
#include "tarrymq/session/connection_list.h"
#include "tarrymq/session/vhost_port.h"

namespace tarry {

class OAuth;
class Shard;
class Store;
struct Definitions;
struct LinkOptions;
struct Management;

struct BrokerOptions {
  // A new store gets this vhost, and this user as an administrator with all rights in it.
  std::string default_vhost = "/", default_user = "guest", default_password = "guest";
  bool gives_default_password = false;      // The operator has chosen it, even if it is guest.
  bool default_user_loopback_only = true;   // It applies to guest as well.
  std::vector<std::string> loopback_users;  // These too may log in only from this machine.
  uint32_t login_failure_delay_ms = 200;   // a refused log-in is answered this much later
  uint32_t login_failures_per_minute =
      60;  // of one address, beyond which it is refused unheard; 0: no cap
  // Of a message that is published over HTTP: as sessions have them.
  uint32_t frame_max = 131'072;
  uint64_t max_message_bytes = 128ull << 20;
  uint64_t got_bytes_max = UINT64_MAX;  // of the messages that one HTTP request gets
  size_t audit_entries_max = 0;         // With 0, changes are only logged.
  TrashBounds trash;
  size_t redrives_per_queue_max = 16;  // that run at the same time
  bool store_every_job = true;
  std::string default_queue_type{};  // for vhosts that have none; "" is classic
  bool relaxed_quorum_redeclaration = false;
  std::optional<uint64_t> consumer_timeout_ms{};  // for queues that have none
  std::string node_name = "tarrymq@localhost";
  std::vector<uint16_t> amqp_ports;  // by which a URI can be seen to lead here
  OAuth* oauth = nullptr;            // It may be null. It must be stopped before the shards.
  AllowedHosts link_hosts;
  size_t links_max = SIZE_MAX;
  uint32_t goodbye_timeout_ms = 1'000;  // most that close_connections() waits for clients to answer
  uint32_t stop_timeout_ms = 10'000;    // most that stop() waits for the disk
  /// start() asks this between queues, from any thread, and gives up once it is true. May be empty.
  std::function<bool()> interrupted;
  /// Returns the storage format that all nodes know. It is empty on a single broker.
  std::function<uint32_t()> cluster_format;
  bool after_recovery = false;  // An operator has chosen this data, which may lack its latest part.
  /// The process exits after the broker, so the broker closes its queues but does not free them.
  bool process_ends_with_broker = false;
  bool shards_share_thread =
      false;  // for tests: start() itself does what is each shard's to do; they need not run
};

/// The whole broker behind its listeners: vhosts, users, policies, exchanges, queues. One a
/// process. Order of life: open() before the shards run; their threads start; start(); listeners;
/// then stop listening, close_connections(), end the sockets that are left, stop(), stop and join
/// the shards, destroy the broker, destroy the store.
class Broker {
 public:
  /// Before the shards run. Makes a QueueShard for each of `shards` (at least one); all must
  /// outlive the broker. The error is one clear line.
  static Result<std::unique_ptr<Broker>, std::string> open(BrokerOptions options, Store& store,
                                                           const Clock& clock,
                                                           std::vector<Shard*> shards);
  virtual ~Broker() = default;

  /// Reads the definitions and brings every queue back on its shard, all shards at once. Blocks;
  /// the shards must be running. On return clients may connect. The error is one clear line
  /// (definitions missing over data, damage).
  virtual Result<void, std::string> start() = 0;

  /// Lets the links and the schedules run. Call it when clients can connect.
  virtual void start_links(LinkOptions options) = 0;
  /// Ends both for good, which wait up to `patience_ms` for what is in flight. Any thread may
  /// call it. Call await_links() after it and before close_connections().
  virtual void stop_links(int64_t patience_ms) = 0;
  virtual void await_links() = 0;

  /// Connections get 320 ("broker forced connection closure with reason 'shutdown'"). Blocks until
  /// all have ended, goodbye_timeout_ms at most. Who has not answered by then is for the listener
  /// to end, which gives back what is unacknowledged: before stop(), so that it is stored as
  /// returned (retry-spec 16).
  virtual void close_connections() = 0;
  /// Everything that is in memory goes to the disk; connections that are still there are closed as
  /// above first. Blocks, stop_timeout_ms at most (and the good-bye); the shards must still run.
  /// True if all was flushed.
  virtual bool stop() = 0;
  /// Does the writing of stop() without blocking. `done` runs on any thread.
  virtual void flush(std::function<void()> done) = 0;
  /// Runs `done` on any thread once all that the queues have done until now is durable, including
  /// the settlements that nobody waits for.
  virtual void when_stored(std::function<void()> done) = 0;

  virtual size_t shard_count() const = 0;
  /// What Connection::create() takes as `home` on shard `index`.
  virtual QueueShard& queue_shard(size_t index) = 0;
  virtual AccessPort& access() = 0;
  /// The open connections: what the listener and Connection::create() take. Outlives them.
  virtual ConnectionList& connections() = 0;
  virtual Management& management() = 0;
  /// Imports the result of parse_definition_files. The answer comes on a shard.
  virtual void import_definitions(std::shared_ptr<Definitions> definitions,
                                  Answer<ImportReport> answer) = 0;
  /// Logs a warning if the default user is missing, or if a well-known password works from other
  /// machines. Call it once, when the users of the start are imported.
  virtual void warn_of_logins() = 0;
};

}  // namespace tarry
