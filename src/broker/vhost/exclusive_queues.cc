#include "broker/vhost/exclusive_queues.h"

#include <utility>
#include <vector>

#include "broker/moves/desk.h"

namespace tarry {
namespace {

/// The removal of the queues that one connection has left.
class AbandonedQueues {
 public:
  AbandonedQueues(Core& core, const std::shared_ptr<Vhost>& vhost)
      : core_(core), vhost_(vhost), removal_(core, vhost) {}

  /// Returns true if nothing is left. It unlocks `lock`.
  bool remove_slice(ConnectionId owner, Slice& slice, Removal::Lock& lock) {
    bool done = false;
    while (removal_.proceed(slice)) {
      const auto owned = vhost_->exclusive.find(owner);
      done = owned == vhost_->exclusive.end();
      if (done || !slice.has_room()) break;
      take(*owned->second.queues.back());
      slice.spend(Slice::kStepsOfQueue);
    }
    removal_.commit(lock);
    end_actors();
    return done;
  }

  void remove_one(QueueEntry& entry, Removal::Lock& lock) {
    take(entry);
    removal_.finish(lock);
    end_actors();
  }

 private:
  void take(QueueEntry& entry) {
    const std::shared_ptr<QueueHandle>& handle = taken_.emplace_back(entry.handle);
    removal_.remove_queue(entry);
    vhost_->by_id[handle->id] = handle;  // The router needs it for the last dead letters.
    core_.queues_deleted.fetch_add(1, std::memory_order_relaxed);
  }

  void end_actors() {
    ShardDesk& desk = *core_.desk();
    for (const auto& handle : std::exchange(taken_, {})) {
      const uint64_t token =
          desk.expect([core = &core_, vhost = vhost_, handle](const QueueReply&) {
            const Removal::Lock lock(core->registry.mutex);
            vhost->by_id.erase(handle->id);
          });
      handle->remove(false, false, desk.me(), token);
    }
  }

  Core& core_;
  const std::shared_ptr<Vhost> vhost_;
  Removal removal_;
  std::vector<std::shared_ptr<QueueHandle>> taken_;
};

}  // namespace

void abandon_exclusive_queues(Core& core, const std::shared_ptr<Vhost>& vhost, ConnectionId owner) {
  // Most connections have none, and need not wait for the readers of the registry.
  if (const std::shared_lock reading(core.registry.mutex);
      !vhost->exclusive.contains(owner) && !vhost->waiting_owners.contains(owner))
    return;
  Removal::Lock lock(core.registry.mutex);
  vhost->waiting_owners.erase(owner);
  vhost->abandon_queues_of(owner);
  const auto queues = std::make_shared<AbandonedQueues>(core, vhost);
  if (queues->remove_slice(owner, core.sliced.slice_of_turn(), lock)) return;
  core.sliced.add([&core, queues, owner](Slice& slice) {
    Removal::Lock again(core.registry.mutex);
    return queues->remove_slice(owner, slice, again);
  });
}

Task unless_owner_ends(Core& core, const std::shared_ptr<Vhost>& vhost, ConnectionId owner,
                       Task declare, Task refuse) {
  vhost->waiting_owners.insert(owner);
  return [&core, vhost, owner, declare = std::move(declare), refuse = std::move(refuse)]() mutable {
    Removal::Lock lock(core.registry.mutex);
    const bool is_open = !vhost->waiting_owners.extract(owner).empty();
    lock.unlock();
    is_open ? declare() : refuse();
  };
}

void remove_abandoned_queue(Core& core, const std::shared_ptr<Vhost>& vhost, QueueEntry& entry,
                            Removal::Lock& lock) {
  AbandonedQueues(core, vhost).remove_one(entry, lock);
}

}  // namespace tarry
