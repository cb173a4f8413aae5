#pragma once

#include <algorithm>
#include <concepts>
#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "tarrymq/amqp/field_table.h"
#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/amqp/properties.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/routing/exchange.h"
#include "tarrymq/runtime/result.h"
#include "tarrymq/runtime/task.h"
#include "tarrymq/runtime/tls_facts.h"

namespace tarry {

struct TokenGrant;

/// A user who has logged in. The rights and tags of a local user are looked up anew at each use.
struct Login {
  std::string user;
  // For the audit record. The client is a connection's own name, or the User-Agent of a request.
  std::string address{}, client{};
  bool over_http = false;
  bool of_link = false;       // It is the local end of a link.
  bool unrestricted = false;  // It is the broker itself or an imported link, and so has no user.
  /// If it is set, it alone gives the rights, and a local user of the same name is somebody else.
  std::shared_ptr<const TokenGrant> token{};
  uint64_t token_ends_ms = 0;  // by the system's clock
  std::string subject{};       // of the token of a connection
};

/// Where a log-in comes from: some users may only come from this machine, and failures are counted
/// for each address.
struct LoginOrigin {
  std::string address;  // as text, without a port
  bool loopback = false;
  std::string foreign_host = {};  // the Host of an HTTP request, if it is no name of this machine
  bool of_link = false;
};

/// Returns a sentence for a client whose login is refused, or "". It depends only on what the
/// client has sent, so it tells nothing of the users.
inline std::string_view refusal_hint(std::string_view password, const LoginOrigin& from) {
  if (from.loopback || password != "guest") return {};
  return " The default password works only on the broker's machine. In a container, "
         "TARRYMQ_DEFAULT_PASSWORD sets another.";
}

/// Who declares: for exclusive queues and messages.
struct Actor {
  const Login* login = nullptr;
  ConnectionId connection;
  Requester from;
};

struct ExchangeDeclare {
  std::string name, type;
  bool passive = false, durable = false, auto_delete = false, internal = false;
  FieldTable arguments;
};
struct QueueDeclare {
  std::string name;  // "" makes a name of the server's
  bool passive = false, durable = false, exclusive = false, auto_delete = false;
  FieldTable arguments;
};
struct QueueDeclared {
  std::string name;
  uint64_t message_count = 0, consumer_count = 0;
};
struct BindingSpec {
  std::string source, destination, routing_key;  // source: the exchange bound to
  bool destination_is_queue = true;
  FieldTable arguments;
};

/// What happened to a publish besides its targets.
struct Routed {
  bool cacheable = false;  // depends on exchange and key alone, until topology_version() changes
  std::shared_ptr<ExchangeFigures>
      figures{};      // where this publish, and those by the same route, are to be counted
  bool held = false;  // a target holds it for its x-delay
  bool nowhere =
      false;  // held, but when the delay is over it would go nowhere: unroutable if that matters
  bool deduplicates = false;  // the exchange does: ask seen_before when it is published for good
  bool held_to_be_stored = false;  // held, and it or a queue that would get it stores every message
};

/// Reports whether one of these queues stores a message whatever its delivery mode.
inline bool any_stores_every_message(const std::vector<std::shared_ptr<QueueHandle>>& queues) {
  return std::ranges::any_of(queues, [](const auto& queue) {
    return queue->figures().stores_every_message.load(std::memory_order_relaxed);
  });
}

template <class T>
using Answer = std::function<void(Result<T, PeerError>)>;

/// Whether what an answer tells of would outlive a crash by now.
enum class Stored : bool { not_yet, yes };

/// How an operation of a vhost is answered: once, on the calling shard, later or before the call
/// returns. Made of an Answer it is heard when what it tells of is durable. Made of a function that
/// takes Stored as well it is heard as soon as the operation has taken effect, which is when every
/// later call sees it; with `not_yet`, VhostPort::when_stored tells of the rest. So a session can
/// go on with the next method of a channel while the replies to those before wait for the disk, and
/// many changes share one sync. An error owes the disk nothing.
template <class T>
class VhostAnswer {
 public:
  using Outcome = Result<T, PeerError>;
  template <class F>
  requires std::invocable<F&, Outcome, Stored> VhostAnswer(
      F at_once)  // NOLINT(google-explicit-constructor): a lambda is an answer
      : call_(std::move(at_once)) {}
  template <class F>
  requires std::invocable<F&, Outcome> VhostAnswer(
      F once_stored)  // NOLINT(google-explicit-constructor)
      : call_([call = std::move(once_stored)](Outcome outcome, Stored) mutable {
          call(std::move(outcome));
        }),
        once_stored_(true) {}

  /// For who answers. True: not to be called with `not_yet`.
  bool waits_for_disk() const { return once_stored_; }
  void operator()(Outcome outcome, Stored stored = Stored::yes) const {
    call_(std::move(outcome), stored);
  }

 private:
  std::function<void(Outcome, Stored)> call_;
  bool once_stored_ = false;
};

/// Port: a vhost as a session sees it, implemented by broker. Any shard. Every operation checks
/// permissions (configure, write, read: 403 with the RabbitMQ wording), reserved names and
/// amq.retry- (retry-spec 20) itself.
class VhostPort {
 public:
  virtual ~VhostPort() = default;
  virtual const std::string& name() const = 0;

  virtual void declare_exchange(const Actor&, ExchangeDeclare, VhostAnswer<void>) = 0;
  virtual void delete_exchange(const Actor&, std::string name, bool if_unused,
                               VhostAnswer<void>) = 0;
  virtual void declare_queue(const Actor&, QueueDeclare, VhostAnswer<QueueDeclared>) = 0;
  virtual void delete_queue(const Actor&, std::string name, bool if_unused, bool if_empty,
                            VhostAnswer<uint64_t>) = 0;
  virtual void purge_queue(const Actor&, std::string name, VhostAnswer<uint64_t>) = 0;
  virtual void bind(const Actor&, BindingSpec, VhostAnswer<void>) = 0;
  virtual void unbind(const Actor&, BindingSpec, VhostAnswer<void>) = 0;
  /// Runs `then` on the calling shard, perhaps before this returns, once all that has taken effect
  /// by now is durable, whoever asked for it.
  virtual void when_stored(Task then) = 0;

  /// The queue for consume or get: exists (404), not exclusive to another connection (405), not
  /// internal (403), read permission (403).
  virtual Result<std::shared_ptr<QueueHandle>, PeerError> open_queue(const Actor&,
                                                                     std::string_view name) = 0;
  /// Returns the queue into which a user imports messages, which may be that of a delayed exchange.
  /// The user must be allowed to read it and to write to the default exchange.
  virtual Result<std::shared_ptr<QueueHandle>, PeerError> open_for_import(const Login& /*login*/,
                                                                          std::string_view name) {
    return PeerError::not_found("no queue '" + std::string(name) + "'");
  }
  /// Any queue by name, without checks; null if missing.
  virtual std::shared_ptr<QueueHandle> find_queue(std::string_view name) = 0;
  /// Says whether a rejection without requeue belongs to the program's own retry loop, so that
  /// `retry_rejected` leaves it alone.
  virtual bool keeps_own_retry_loop(std::string_view /*queue*/) { return false; }

  /// Changes whenever any exchange, queue or binding of the vhost or any permission does. Cheap;
  /// any thread.
  virtual uint64_t topology_version() const = 0;
  /// Appends the distinct queues that a publish goes to, CC and BCC keys and alternate exchanges
  /// included. Errors: no such exchange (404), internal (403), no write permission (403), an
  /// x-delay that is no number (406). `exchange` "" is the default exchange. `properties`: of the
  /// message; null when only exchange and key may matter (then ask again with them if the answer is
  /// not cacheable).
  virtual Result<Routed, PeerError> route(const Login& login, std::string_view exchange,
                                          std::string_view routing_key,
                                          const PropertiesView* properties,
                                          std::vector<std::shared_ptr<QueueHandle>>& targets) = 0;

  /// Returns the queues for the note (amqp/origin_note.h) of a message that has x-death or a
  /// framework's error headers, or nothing if it needs no note.
  virtual std::optional<std::vector<std::string>> usable_origins(
      const Login&, ByteSpan /*route*/, const PropertiesView&,
      const std::vector<std::shared_ptr<QueueHandle>>& /*targets*/) {
    return std::nullopt;
  }

  /// Returns true if a message that was routed to `targets` can get into `queue` (flow-spec 46).
  virtual bool may_lead_to(const std::vector<QueueId>& targets, const QueueHandle& queue) {
    return std::ranges::count(targets, queue.id) > 0;
  }

  /// Errors: the user has as many channels as he may (530).
  virtual Result<void, PeerError> may_open_channel(const Login&) { return {}; }

  /// Fails if the user may no longer use the vhost, or subscribe to what feeds one of the
  /// connection's exclusive queues.
  virtual Result<void, PeerError> may_stay(const Actor&) { return {}; }

  /// Whether the user may publish with somebody else's name as user_id.
  virtual bool may_impersonate(const Login&) { return false; }

  /// The exchange deduplicates, and has seen such a message: it is not to be published, but is
  /// confirmed. Else it has seen this one now; `value` is what it noted, if anything.
  virtual bool seen_before(std::string_view exchange, const PropertiesView& properties,
                           std::string& value) {
    (void)exchange, (void)properties, (void)value;
    return false;
  }
  /// A queue refused what was noted: who publishes it again shall not be taken for a duplicate.
  virtual void forget_seen(std::string_view exchange, const std::string& value) {
    (void)exchange, (void)value;
  }

  /// The connection is gone: delete its exclusive queues.
  virtual void connection_closed(ConnectionId connection) = 0;
};

/// What a connection tells about itself, for listings; updated by its shard, read by any thread
/// under its lock-free or locked means of its own.
struct ConnectionInfo {
  ConnectionId id;
  std::string name, peer_host, user, vhost, mechanism;
  uint16_t peer_port = 0, local_port = 0;
  uint64_t connected_at_ms = 0;
  uint16_t channel_max = 0, heartbeat_s = 0;
  uint32_t frame_max = 0;
  FieldTable client_properties;
  std::shared_ptr<const TlsFacts> tls{};  // null: without TLS
  std::string local_host{};
  std::string subject{};  // as in the Login

  bool by_token() const { return !subject.empty(); }
};

/// Port: log-in and vhosts, implemented by broker. Any shard.
class AccessPort {
 public:
  virtual ~AccessPort() = default;
  /// Null when refused. May take long on purpose after failures; `answer` comes on the calling
  /// shard.
  virtual void log_in(std::string user, std::string password, LoginOrigin from,
                      std::function<void(std::unique_ptr<Login>)> answer) = 0;
  /// The same for a user whom a checked certificate names (SASL EXTERNAL): no password is asked
  /// for.
  virtual void log_in_verified(std::string user, LoginOrigin from,
                               std::function<void(std::unique_ptr<Login>)> answer) {
    (void)user, (void)from;
    answer(nullptr);
  }
  virtual bool takes_tokens() const { return false; }
  /// Answers on the calling shard with the login that a new token gives to the same user, or 530.
  virtual void renew(const Login&, const std::string& /*vhost*/, std::string /*token*/,
                     Answer<Login> answer) {
    answer(PeerError::connection(530, "the broker takes no tokens"));
  }
  /// Errors: unknown vhost, no access, connection limit: all 530.
  virtual Result<std::shared_ptr<VhostPort>, PeerError> open_vhost(const Login& login,
                                                                   std::string_view vhost) = 0;
  virtual void connection_opened(const ConnectionInfo& info) = 0;
  virtual void connection_closed(ConnectionId id) = 0;
};

}  // namespace tarry
