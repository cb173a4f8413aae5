#pragma once

#include <algorithm>
#include <atomic>
#include <boost/unordered/unordered_flat_map.hpp>
#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <string_view>
#include <tuple>
#include <unordered_map>
#include <utility>
#include <vector>

#include "broker/policy/resolve.h"
#include "broker/registry/queue_index.h"
#include "broker/registry/registry_mutex.h"
#include "tarrymq/amqp/field_table.h"
#include "tarrymq/amqp/peer_error.h"
#include "tarrymq/broker/objects.h"
#include "tarrymq/queue/queue_handle.h"
#include "tarrymq/queue/queue_settings.h"
#include "tarrymq/routing/exchange.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/lazy_container.h"
#include "tarrymq/runtime/process_memory.h"
#include "tarrymq/runtime/retry_names.h"
#include "tarrymq/runtime/sandbox_thread.h"
#include "tarrymq/runtime/shared_value.h"
#include "tarrymq/runtime/task.h"
#include "tarrymq/session/vhost_port.h"
#include "tarrymq/storage/definition_store.h"

namespace tarry {

/// Look-up by string_view in maps with string keys.
struct NameHash {
  using is_transparent = void;
  // Without noexcept the map stores each hash, and so it grows without reading the names.
  size_t operator()(std::string_view s) const { return std::hash<std::string_view>{}(s); }
};
template <class T>
using ByName = std::unordered_map<std::string, T, NameHash, std::equal_to<>>;
/// Its elements move when it grows. That takes a tenth of the time of a map with nodes, whose
/// growth at 100,000 elements is felt by every client that waits for the lock.
template <class T, class Name = std::string>
using FlatByName = boost::unordered_flat_map<Name, T, NameHash, std::equal_to<>>;

/// The names of deleted objects whose removal has not finished. A new object must not take such a
/// name yet, because the removal would erase its stored bindings or other definitions. The
/// registry's lock guards this class.
class Reservations {
 public:
  bool empty() const { return waiting_.empty(); }
  bool contains(std::string_view name) const { return waiting_.contains(name); }

  void reserve(const std::string& name) { waiting_.try_emplace(name); }
  /// The name must be reserved. `then` runs under the lock, so it should only post a task.
  void wait_for(std::string_view name, Task then) {
    waiting_.find(name)->second.push_back(std::move(then));
  }
  void release(const std::string& name) {
    auto released = waiting_.extract(name);
    if (!released) return;
    for (Task& then : released.mapped()) then();
  }

 private:
  std::map<std::string, std::vector<Task>, std::less<>> waiting_;
};

struct MoveState {
  Moving moving = Moving::no;
  uint64_t since_ms = 0;
};

/// A queue's pause, its move, and the exceptions of its groups.
struct QueueFlow {
  MoveState move;
  std::optional<Pause> pause;
  std::shared_ptr<const GroupExceptions> exceptions;  // null if there are none
  MemoryClaim pause_claim{process_memory.definitions}, exceptions_claim{process_memory.definitions};

  void set_pause(std::optional<Pause> given);
  /// Returns the value for FlowSettings::paused_until_ms.
  uint64_t pause_ends_ms() const { return pause ? pause->until_ms.value_or(UINT64_MAX) : 0; }
  void set_exceptions(GroupExceptions all);
};

struct QueueEntry : QueueInputs {
  std::shared_ptr<QueueHandle> handle;
  bool durable = false;  // as declared; handle->identity.durable is false for an exclusive one
  bool is_older_than_stream = false;    // So that stream feeds it from its first message.
  uint32_t position = 0;         // in Vhost::queue_index
  uint32_t position_in_owner = 0;       // in ExclusiveQueues::queues
  std::unique_ptr<QueueFlow> own_flow;  // Most queues never need it.
  uint32_t revision = 0;         // of the settings; raise it whenever one of their sources changes
  ConnectionId exclusive_owner;  // 0: not exclusive
  /// retries_scheduled when an operator deleted the companion: it is back with the next one
  /// (retry-spec 18).
  std::optional<uint64_t> companion_gone_at;
  LazyContainer<std::set<std::string>> sources;  // exchanges with a binding to it
  MemoryClaim claim{process_memory.definitions, kQueueClaimBytes};

  const QueueIdentity& identity() const { return handle->identity; }
  const QueueFlow& flow() const;
  QueueFlow& changed_flow();
  bool stored() const { return handle->identity.durable; }  // it has a definition on disk
};

/// What a user may do in one vhost.
struct Rights {
  PermissionInfo info;
  Pattern configure, write, read;
};
enum class Right : uint8_t { configure, write, read };
/// Which keys of one topic exchange a user may publish and bind with. The expressions are the
/// user's own: {username} and {vhost} in them have been replaced.
struct TopicRights {
  TopicPermissionInfo info;
  Pattern write, read;
};

/// The exclusive queues of one connection.
struct ExclusiveQueues {
  std::vector<QueueEntry*> queues;
  bool abandoned = false;  // The connection has ended, and the queues await their removal.
};

struct Schedule;

struct Vhost {
  Vhost(std::string n, const RegistryMutex& m) : name(std::move(n)), mutex(m) {}
  const std::string name;
  const RegistryMutex& mutex;  // It guards all that follows, except for `version`.
  VhostInfo about;  // what is set by hand; the numbers in it are not kept up
  bool deleted = false;  // Its content may still await removal, but no lookup finds it.
  QueueNumbers past;  // counters of queues that are gone
  const std::shared_ptr<ExchangeFigures> default_exchange = std::make_shared<ExchangeFigures>();
  FlatByName<std::unique_ptr<Exchange>> exchanges;  // without the default one
  std::map<std::string_view, Exchange*> exchanges_by_name;
  /// For each exchange that is the destination of bindings, the exchanges that they come from.
  ByName<std::set<std::string>> exchange_sources;
  FlatByName<std::shared_ptr<QueueEntry>, std::string_view> queues;  // Each entry owns its name.
  std::map<std::string_view, QueueEntry*> queues_by_name;
  QueueIndex queue_index;
  ByName<std::set<QueueEntry*>> fed_queues;  // by the name of their stream, which may be missing
  /// For each dead-letter queue that overrides name, the names of their queues.
  ByName<std::set<std::string_view>> override_sources;
  std::set<std::string, std::less<>>
      rule_targets;  // the dead-letter queues that rules and policies name
  boost::unordered_flat_map<QueueId, std::shared_ptr<QueueHandle>, std::hash<QueueId>> by_id;
  std::unordered_map<ConnectionId, ExclusiveQueues> exclusive;  // by owner
  /// The hashes of the names of the exclusive queues that were removed last. Each takes the slot
  /// that it selects, so a few are forgotten early.
  std::unordered_map<uint16_t, size_t> former_exclusive;
  /// The open connections whose declaration of an exclusive queue waits for a reserved name.
  std::multiset<ConnectionId> waiting_owners;
  size_t holding_queues = 0, abandoned_queues = 0;
  Reservations reserved_queue_names, reserved_exchange_names;
  std::map<std::string, Rights, std::less<>> rights;  // by user
  std::map<std::string, std::map<std::string, TopicRights, std::less<>>, std::less<>>
      topic_rights;  // by user, exchange
  PolicySet policies, operator_policies;
  RetryRuleSet retry_rules;
  std::map<std::string, std::shared_ptr<Schedule>> schedules;
  std::atomic<uint64_t> version{1};

  Exchange* find_exchange(std::string_view name_) const;
  /// Does not find abandoned queues.
  std::shared_ptr<QueueEntry> find_queue(std::string_view name_) const;
  /// Returns null if the name is missing or is not a stream's.
  std::shared_ptr<QueueHandle> find_stream(std::string_view name_) const;
  /// Returns the destination with this name, unless it is a queue that does not exist.
  std::optional<Destination> find_destination(const std::string& name_, bool is_queue) const;
  /// Returns true for an exclusive queue whose connection has ended.
  bool is_abandoned(const QueueEntry& entry) const;
  /// Returns true if the name was that of an exclusive or server-named queue, and is free now.
  bool has_lost_reply_queue(std::string_view name_) const;
  size_t listed_queue_count() const { return queues.size() - abandoned_queues; }
  /// Reports whether a local user, or else the token, has any permission here.
  bool is_open_to(const std::string& user, const TokenGrant* token) const;
  /// Below 0: none.
  int64_t limit(std::string_view what) const;

  void add_queue(std::shared_ptr<QueueEntry> entry);
  /// Call this after rules have changed. Returns the names that have joined or left rule_targets.
  std::vector<std::string> refresh_rule_targets();
  /// The queue must have been added.
  void set_override(QueueEntry& entry, RetryOverride changes);
  void add_exchange(std::unique_ptr<Exchange> exchange);
  void abandon_queues_of(ConnectionId owner);
  /// These two leave the bindings and the stored definition to the caller (removal.h). The first
  /// may destroy `entry`, and the second returns null if there is no such exchange.
  void drop_queue(const QueueEntry& entry);
  std::unique_ptr<Exchange> take_exchange(std::string_view name_);
  /// Notes that the exchange `source` no longer has bindings to `destination`.
  void forget_source(const Destination& destination, const std::string& source);
};
/// A limit of a user or vhost; -1 if there is none.
int64_t limit_in(const std::map<std::string, int64_t>& limits, std::string_view what);

/// Component, vhost, name.
using ParameterKey = std::tuple<std::string, std::string, std::string>;

/// All names of the broker. Everything in it is guarded by `mutex`: shared to look, exclusive to
/// change. Declarations are rare, routes are cached by the sessions, so one lock is enough. What
/// the functions below change durably they add to `batch`, which is to be handed to the
/// DefinitionStore under the same hold of the lock, so that the order on disk is the order in
/// memory.
class Registry {
 public:
  using Lock = std::unique_lock<RegistryMutex>;
  using Vhosts = std::map<std::string, std::shared_ptr<Vhost>, std::less<>>;

  mutable RegistryMutex mutex;
  Guarded<Vhosts> vhosts{mutex};
  /// Deleted vhosts whose content is still being removed. Their names are reserved.
  Guarded<Vhosts> leaving_vhosts{mutex};
  Guarded<Reservations> reserved_vhost_names{mutex};
  Guarded<std::map<std::string, UserInfo, std::less<>>> users{mutex};
  /// For each user, the vhosts in which it has permissions or topic permissions. Leaving vhosts may
  /// be among them.
  Guarded<ByName<std::set<std::string>>> vhosts_of_user{mutex};
  Guarded<std::map<ParameterKey, ParameterInfo>> parameters{mutex};
  Guarded<QueueNumbers> past{mutex};  // counters of vhosts that are gone
  bool stores_every_job = true;       // It does not change after the start.
  std::optional<uint64_t> consumer_timeout_ms;  // Nor does this default.

  std::shared_ptr<Vhost> find_vhost(std::string_view name) const;
  std::shared_ptr<Vhost> find_present_or_leaving_vhost(std::string_view name) const;

  /// Returns null if the vhost or the queue is missing.
  std::shared_ptr<QueueEntry> find_queue(std::string_view vhost, std::string_view name) const;
  /// With its pre-declared exchanges, which are in no definition.
  std::shared_ptr<Vhost> add_vhost(const std::string& name);
  /// Call this after every change of the user's permissions or topic permissions in the vhost.
  void rights_changed(Vhost& vhost, const std::string& user);
  Result<bool, PeerError> bind(Vhost& vhost, const BindingSpec& spec, DefinitionBatch& batch);
  /// Returns true if there was one. The caller removes an auto-delete exchange that is left empty.
  bool unbind(Vhost& vhost, const BindingSpec& spec, DefinitionBatch& batch);

  /// Gives the queue the policies and rules that win for it. Returns true if that is a change. The
  /// settings are then to be applied.
  static bool refresh_rules(const Vhost& vhost, const QueueIdentity& identity, QueueEntry& entry);
  static void refresh_policy(const Vhost& vhost, Exchange& exchange);
  Resolved resolve(const QueueIdentity& identity, const QueueInputs& inputs) const;
  /// Returns the settings to give to the queue.
  QueueSettings effective(const QueueIdentity& identity, const QueueEntry& entry) const;

 private:
  std::optional<Destination> destination_of(const Vhost& vhost, const BindingSpec& spec,
                                            bool& stored) const;
};

/// Names that a client may not declare: `amq.`.
bool is_reserved_name(std::string_view name);
/// The pre-declared exchanges of a vhost.
bool is_system_exchange(std::string_view name);

// These find the queue that a client means by a name with line ends. Resolve a name before checking
// permissions or reserved prefixes, so that they apply to the object that is really used.

/// Returns `name` without line ends, unless a queue has exactly that name. Stored data may
/// have such queues, but no such exchanges. The caller holds the registry's lock.
std::string meant_queue(const Vhost& vhost, std::string_view name);
/// Does the same for a caller that does not hold the lock.
std::string meant_queue(Registry& registry, std::string_view vhost, std::string_view name);

/// Resolves both ends of a binding. The caller does not hold the lock.
void resolve_ends(Registry& registry, std::string_view vhost, BindingSpec& binding);

/// Counts the changes of the parameters of links and of the set of federated queues. The links'
/// thread reads it without the registry's lock.
inline std::atomic<uint64_t> link_change_count{0};

inline bool is_federation_key(const std::pair<std::string, FieldValue>& entry) {
  return entry.first.starts_with("federation-upstream");
}
inline bool federates(const FieldTable& policy) {
  return std::ranges::any_of(policy.entries, is_federation_key);
}
inline void note_if_federated(const QueueIdentity& queue, const FieldTable& policy) {
  if (!queue.exclusive && federates(policy)) ++link_change_count;
}

/// Definitions stay until somebody deletes them, so they must stop growing well below the alarm.
/// Their claims are estimates, so the measured level counts too.
inline bool definitions_may_grow() {
  return SandboxThread::definitions().left() > 0 && !process_memory.reached(MemoryLevel::refusing);
}

/// The setting comes first, because a long name cuts off the end of a reply text.
inline PeerError no_memory_for(const std::string& what) {
  return PeerError::precondition_failed("memory_limit_bytes leaves no room for a new " + what +
                                        ": delete unused definitions or raise the limit");
}

}  // namespace tarry
