#pragma once

#include <cstddef>
#include <memory>
#include <set>
#include <string>
#include <string_view>
#include <vector>

#include "broker/core.h"
#include "broker/registry/sliced_work.h"

namespace tarry {

/// Removes queues and exchanges from a vhost, with all that follows: their bindings, the holding
/// queues of delayed exchanges, and auto-delete exchanges that lose their last binding.
///
/// An object and its definition go at once. Its bindings may be too many for one turn, so they go
/// in slices, and its name stays reserved until then. After a crash in between, the start drops the
/// stored bindings whose ends are missing.
///
/// Every call needs the registry's exclusive lock.
class Removal {
 public:
  using Lock = Registry::Lock;

  Removal(Core& core, std::shared_ptr<Vhost> vhost) : core_(&core), vhost_(std::move(vhost)) {}

  /// The caller ends the queue's actor, unless that has ended already.
  void remove_queue(QueueEntry& entry);
  /// Does nothing if there is no such exchange.
  void remove_exchange(std::string_view name);
  /// Removes the exchange if it is an auto-delete exchange without bindings.
  void remove_if_unused(const Exchange& exchange);

  /// Removes bindings while the slice has room. Returns true if none are left.
  bool proceed(Slice& slice);
  /// Stores the changes so far, and unlocks.
  void commit(Lock& lock);
  /// Proceeds, commits and leaves the rest to a job. Returns true if nothing is left. The caller
  /// must be on a shard, and must not use this object again.
  bool finish(Lock& lock);

  /// The changes that are not committed yet. The caller may add its own.
  DefinitionBatch& batch() { return batch_; }

 private:
  /// A removed object that still has bindings.
  struct Leftover {
    Destination destination;
    bool stored = false;
    std::set<std::string> sources;       // the exchanges that are bound to it
    std::unique_ptr<Exchange> exchange;  // null for a queue
  };

  void add_leftover(Leftover leftover);
  void unbind_from_a_source(Leftover& removed, Slice& slice);
  void unbind_destinations(Exchange& removed, Slice& slice);
  void release_names();

  Core* core_;
  std::shared_ptr<Vhost> vhost_;
  DefinitionBatch batch_;
  std::vector<Leftover> leftovers_;
  std::vector<Destination> names_;  // of all leftovers since there were none
  size_t reserved_ = 0;             // So many of names_ are reserved in the vhost.
};

/// Returns a task that any thread may run, and that runs `then` on the calling shard.
Task back_on_this_shard(Task then);

}  // namespace tarry
