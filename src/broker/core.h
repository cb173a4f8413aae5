#pragma once

#include <atomic>
#include <chrono>
#include <condition_variable>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <unordered_map>
#include <vector>

#include "broker/audit_port.h"
#include "broker/auth/login_book.h"
#include "broker/auth/open_logins.h"
#include "broker/auth/slow_hashes.h"
#include "broker/registry/registry.h"
#include "broker/registry/sliced_work.h"
#include "broker/stored/stored_pages.h"
#include "broker/stored/stored_ttls.h"
#include "broker/stored/unstored_keys.h"
#include "tarrymq/broker/broker.h"
#include "tarrymq/broker/login_guard.h"
#include "tarrymq/queue/queue_shard.h"
#include "tarrymq/runtime/clock.h"
#include "tarrymq/runtime/task.h"
#include "tarrymq/session/connection_list.h"
#include "tarrymq/session/vhost_port.h"
#include "tarrymq/storage/definition_store.h"

namespace tarry {

class Shard;
class Redrives;
class RuleSweeps;
class ShardDesk;
class Store;
class Trashes;
class VhostFace;

/// For those few who wait outside of the shards (start, stop): something that they look at may have
/// changed.
class Signal {
 public:
  /// `change` is seen by a waiter only once this call is done with the object.
  template <class Change>
  void notify_after(Change change) {
    std::lock_guard lock(mutex_);
    change();
    changed_.notify_all();
  }
  void notify() {
    notify_after([] {});
  }
  /// True once `holds` does; false if the deadline came first.
  template <class Predicate>
  bool wait_until(std::chrono::steady_clock::time_point deadline, Predicate holds) {
    std::unique_lock lock(mutex_);
    return changed_.wait_until(lock, deadline, holds);
  }

 private:
  std::mutex mutex_;
  std::condition_variable changed_;
};

/// What all parts of the broker share. Lives as long as the broker.
struct Core {
  Core(BrokerOptions options, Store& store, const Clock& clock, std::vector<Shard*> shards);
  using MakeQueue = std::shared_ptr<QueueHandle> (*)(Shard&, QueueId, QueueIdentity);
  /// Makes the empty core of a sandbox (definitions/sandbox.h), which has no queue shards and no
  /// desks. It only looks at the store of `real`.
  Core(const Core& real, Shard& shard, DefinitionStore& definitions, MakeQueue make_queue);
  ~Core();

  const BrokerOptions options;
  Store& store;
  DefinitionStore& definitions;
  const Clock& clock;
  const std::vector<Shard*> shards;
  const SteadyTime started_at;
  std::vector<std::unique_ptr<QueueShard>> queue_shards;
  std::vector<std::unique_ptr<ShardDesk>> desks;
  Registry registry;
  const std::unique_ptr<Redrives> redrives;
  const std::unique_ptr<Trashes> trashes;
  SlicedWork sliced{*this};
  const std::unique_ptr<RuleSweeps> rule_sweeps;
  Signal signal;  // a connection closed, the last write came back
  ConnectionList connections;
  OpenLogins open_logins;
  LoginGuard login_guard{options.login_failures_per_minute};
  LoginBook login_book;
  SlowHashes slow_hashes;  // Its answers use the members above, so it ends before them.
  std::shared_ptr<AuditPort> audit;
  StoredPages failed_jobs{"tarry-failed-jobs", true}, imports{"tarry-imports", false};
  StoredTtls ttls;
  std::map<std::string, std::string> stored_records;  // until RecordOperations hands them over

  std::atomic<uint64_t> connections_opened{0}, connections_closed{0}, queues_created{0},
      queues_redeclared{0}, queues_deleted{0};

  /// The gate for all that needs a later format than the oldest that a cluster may use. It is shut
  /// until finish-upgrade has run. Any thread may call it.
  bool may_use_format(uint32_t format) const {
    if (options.cluster_format && known_format < format) known_format = options.cluster_format();
    return !options.cluster_format || known_format >= format;
  }
  mutable std::atomic<uint32_t> known_format{0};  // Asking the cluster takes a lock.
  std::atomic<bool> has_priority_lanes{false};    // Their mark has been stored.

  /// The desk of the calling shard; null on any other thread.
  ShardDesk* desk() const;
  size_t shard_index_of(QueueId id) const { return owner_id(id).value % shards.size(); }
  std::shared_ptr<QueueHandle> create_queue(QueueId id, QueueIdentity identity,
                                            QueueSettings settings);
  /// Returns the queue or the trash with this id, or null. It needs the registry's lock.
  std::shared_ptr<QueueHandle> open_by_id(const Vhost& vhost, QueueId id) const;

  /// Hands `batch` over, if there is something in it, and unlocks. What it says has taken effect;
  /// when_durable() tells when it is durable.
  void commit(Registry::Lock& lock, DefinitionBatch batch);
  /// Hands `batch` over and unlocks; `then` runs on the calling shard (or on some other thread when
  /// there is none) once it and all that was handed over before is durable. With an empty batch and
  /// nothing under way `then` runs at once.
  void commit(Registry::Lock& lock, DefinitionBatch batch, Task then);
  /// Does the same for definitions that are not in the registry, and so need no lock.
  void write(DefinitionBatch batch, Task then);
  /// `then` as above, once all that was handed over before is durable.
  void when_durable(Task then);

  /// Says whether the last change of the definition with this key is durable.
  Stored stored(std::string_view key) const {
    return unstored_.may_contain(key) ? Stored::not_yet : Stored::yes;
  }

  /// Returns an id for a new queue. Only a durable queue may have to wait for one.
  std::optional<QueueId> next_queue_id(bool durable);
  /// `then` as above, once there may be a queue id to give (DefinitionStore::next_queue_id).
  void when_queue_id(Task then);

  /// What was handed over has been answered. False if the deadline came first. Not on a shard.
  bool wait_for_writes(std::chrono::steady_clock::time_point deadline);
  bool stop_timed_out = false;  // if so, the destructor does not wait for the disk again

  /// Removes the queue's name and definition, and then its bindings (removal.h). It may be called
  /// more than once, on any shard.
  void forget_queue(QueueHandle& queue);
  /// The queue's actor has ended. Every way of deleting a queue leads here once, on its shard.
  void queue_ended(QueueHandle& queue);
  /// Removes the directory of a queue whose tombstone is durable, and after that the tombstone.
  void remove_stored_queue(QueueId id);

  std::shared_ptr<VhostFace> face(const std::shared_ptr<Vhost>& vhost);

 private:
  /// The way back from the store thread, which may find the disk well again only after this object
  /// has ended.
  struct WayBack {
    std::mutex mutex;
    Core* core;  // null: ended
  };
  Task back_here(Task then, std::vector<size_t> changed = {});
  const MakeQueue make_queue_ = nullptr;
  UnstoredKeys unstored_;
  std::atomic<uint64_t> next_unreserved_id_;
  std::atomic<uint64_t> writes_under_way_{0};
  const std::shared_ptr<WayBack> way_back_{new WayBack{{}, this}};
};

}  // namespace tarry
