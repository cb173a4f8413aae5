#include "broker/core.h"

#include "broker/moves/desk.h"
#include "broker/moves/redrives.h"
#include "broker/moves/trashes.h"
#include "broker/policy/rule_sweeps.h"
#include "broker/registry/removal.h"
#include "broker/stored/definition_codec.h"
#include "broker/vhost/vhost_face.h"
#include "tarrymq/amqp/spec_0_9_1.h"
#include "tarrymq/runtime/log.h"
#include "tarrymq/runtime/shard.h"
#include "tarrymq/storage/replication.h"
#include "tarrymq/storage/store.h"
#include "tarrymq/storage/wipe.h"

namespace tarry {
namespace {

/// Returns a number above all ids that are reserved on disk. It grows with the clock, because a
/// stored dead letter can still name a transient queue of an earlier run as its source.
uint64_t first_unreserved_id(const Clock& clock) {
  return (uint64_t{1} << 52) + clock.wall_now().floor_ms() * 1000;
}

BrokerOptions sandbox_options(BrokerOptions options) {
  options.process_ends_with_broker = false;
  return options;
}

}  // namespace

Core::Core(BrokerOptions o, Store& s, const Clock& c, std::vector<Shard*> all)
    : options(std::move(o)),
      store(s),
      definitions(s.definitions()),
      clock(c),
      shards(std::move(all)),
      started_at(c.steady_now()),
      redrives(std::make_unique<Redrives>(*this)),
      trashes(std::make_unique<Trashes>(*this)),
      rule_sweeps(std::make_unique<RuleSweeps>(*this)),
      next_unreserved_id_(first_unreserved_id(c)) {
  registry.stores_every_job = options.store_every_job;
  registry.consumer_timeout_ms = options.consumer_timeout_ms;
  for (Shard* shard : shards) {
    queue_shards.push_back(std::make_unique<QueueShard>(*shard, store));
    desks.push_back(std::make_unique<ShardDesk>(*this, *queue_shards.back()));
  }
  std::vector<QueueShard*> homes;
  for (const auto& home : queue_shards) homes.push_back(home.get());
  for (QueueShard* home : homes) home->set_shards(homes);
  // A new leader may be the only node that has the definitions that it finds. Answers about them
  // wait as if they were written now.
  if (is_replicated(store))
    definitions.write({}, back_here({}, unstored_.add({.puts = {}, .erases = {""}})));
}

Core::Core(const Core& real, Shard& shard, DefinitionStore& nowhere, MakeQueue make_queue)
    : options(sandbox_options(real.options)),
      store(real.store),
      definitions(nowhere),
      clock(real.clock),
      shards{&shard},
      started_at(real.started_at),
      redrives(std::make_unique<Redrives>(*this)),
      trashes(std::make_unique<Trashes>(*this)),
      rule_sweeps(std::make_unique<RuleSweeps>(*this)),
      make_queue_(make_queue),
      next_unreserved_id_(first_unreserved_id(clock)) {
  registry.stores_every_job = options.store_every_job;
  registry.consumer_timeout_ms = options.consumer_timeout_ms;
}

Core::~Core() {
  // A leader whose start was refused would wait for followers that it never had.
  if (!stop_timed_out && !is_replicated(store))
    wait_for_writes(std::chrono::steady_clock::now() +
                    std::chrono::milliseconds(options.stop_timeout_ms));
  {
    std::lock_guard lock(way_back_->mutex);
    way_back_->core = nullptr;
  }
  desks.clear();
  queue_shards.clear();  // from here on an actor ends where its last handle does
  registry.mutex.set_required(false);
  // A request that still waits for a name holds its vhost, which holds the request.
  for (const Registry::Vhosts* vhosts : {&*registry.vhosts, &*registry.leaving_vhosts}) {
    for (const auto& [name, vhost] : *vhosts) {
      vhost->reserved_queue_names = {};
      vhost->reserved_exchange_names = {};
    }
  }
  if (options.process_ends_with_broker) {
    // Freeing 100,000 queues takes longer than the rest of the stop. They stay reachable, so that a
    // leak checker does not report them.
    static auto* const kept = new std::vector<Registry::Vhosts>;
    kept->push_back(std::move(registry.vhosts.changed()));
  }
  registry.vhosts.changed().clear();
}

ShardDesk* Core::desk() const {
  Shard* here = Shard::current();
  for (size_t i = 0; i < desks.size(); ++i) {
    if (shards[i] == here) return desks[i].get();
  }
  return nullptr;
}

std::shared_ptr<QueueHandle> Core::create_queue(QueueId id, QueueIdentity identity,
                                                QueueSettings settings) {
  if (make_queue_ != nullptr) return make_queue_(*shards[0], id, std::move(identity));
  return queue_shards[shard_index_of(id)]->create(id, std::move(identity), std::move(settings));
}

std::shared_ptr<QueueHandle> Core::open_by_id(const Vhost& vhost, QueueId id) const {
  registry.mutex.check_held();
  if (is_trash_id(id)) return trashes->open(vhost, id);
  const auto found = vhost.by_id.find(id);
  return found == vhost.by_id.end() ? nullptr : found->second;
}

bool Core::wait_for_writes(std::chrono::steady_clock::time_point deadline) {
  return signal.wait_until(
      deadline, [this] { return writes_under_way_.load(std::memory_order_acquire) == 0; });
}

void Core::commit(Registry::Lock& lock, DefinitionBatch batch) {
  registry.mutex.check_exclusive();
  if (!batch.empty()) write(std::move(batch), {});
  lock.unlock();
}

void Core::commit(Registry::Lock& lock, DefinitionBatch batch, Task then) {
  registry.mutex.check_exclusive();
  // Under the lock, so that the order on disk is the order in memory; but what runs at once may
  // take the lock.
  if (!batch.empty()) {
    write(std::move(batch), std::move(then));
    lock.unlock();
    return;
  }
  lock.unlock();
  when_durable(std::move(then));
}

void Core::when_durable(Task then) {
  if (writes_under_way_.load(std::memory_order_acquire) == 0)
    then();
  else
    write({}, std::move(then));
}

std::optional<QueueId> Core::next_queue_id(bool durable) {
  const auto id = definitions.next_queue_id();
  return id || durable ? id : QueueId{next_unreserved_id_++};
}

void Core::when_queue_id(Task then) { definitions.when_queue_id(back_here(std::move(then))); }

void Core::write(DefinitionBatch batch, Task then) {
  Task done = back_here(std::move(then), unstored_.add(batch));
  definitions.write(std::move(batch), std::move(done));
}

Task Core::back_here(Task then, std::vector<size_t> changed) {
  writes_under_way_.fetch_add(1, std::memory_order_acq_rel);
  return [way = way_back_, home = Shard::current(), then = std::move(then),
          changed = std::move(changed)]() mutable {
    std::lock_guard lock(way->mutex);
    if (!way->core) return;  // it could not wait for the disk any longer
    way->core->unstored_.remove(changed);
    if (then && home)
      home->post(std::move(then));
    else if (then)
      then();
    Core& core = *way->core;
    core.signal.notify_after(
        [&core] { core.writes_under_way_.fetch_sub(1, std::memory_order_acq_rel); });
  };
}

void Core::forget_queue(QueueHandle& queue) {
  std::unique_lock lock(registry.mutex);
  const auto vhost = registry.find_present_or_leaving_vhost(queue.identity.vhost);
  if (!vhost) return;
  const auto found = vhost->queues.find(queue.identity.name);
  if (found == vhost->queues.end() || found->second->handle.get() != &queue) return;
  // The caller may be the queue itself, which must not end within the call.
  queue.shard().post([keep = found->second->handle] {});
  queues_deleted.fetch_add(1, std::memory_order_relaxed);
  const auto target_name = found->second->retry_override->dead_letter_queue;
  Removal removal(*this, vhost);
  removal.remove_queue(*found->second);
  // Its dead-letter queue may have become an ordinary one.
  if (const auto target = target_name ? vhost->find_queue(*target_name) : nullptr) {
    ++target->revision;
    queue.shard().post(
        [handle = target->handle, settings = registry.effective(target->identity(), *target)] {
          handle->apply(settings);
        });
  }
  removal.finish(lock);
}

void Core::queue_ended(QueueHandle& queue) {
  // This takes the registry's lock, so whoever removed the name has handed the tombstone over.
  forget_queue(queue);
  failed_jobs.take(queue.id);  // No trash wants them.
  // The queue has posted the closing of its logs, so nothing writes to its files after this task.
  queue.shard().post([this, id = queue.id, durable = queue.identity.durable,
                      held = hold_wipe(store, queue.id)] {
    if (!durable) return store.remove_queue_directory(id);
    // On a full disk the tombstone needs the room that the messages take. If the process dies
    // before it is written, the queue comes back without them.
    definitions.if_out_of_room([files = &store, id] { files->remove_queue_directory(id, [] {}); });
    when_durable([this, id, held] { remove_stored_queue(id); });
  });
}

void Core::remove_stored_queue(QueueId id) {
  store.remove_queue_directory(id, [all = &definitions, id, held = hold_wipe(store, id)] {
    all->write({{}, {definition::tombstone_key(id), StoredTtls::key_of(id)}}, [] {});
  });
}

std::shared_ptr<VhostFace> Core::face(const std::shared_ptr<Vhost>& vhost) {
  return std::make_shared<VhostFace>(*this, vhost);
}

}  // namespace tarry
