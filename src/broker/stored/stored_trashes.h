#pragma once

#include <set>
#include <string>
#include <utility>
#include <vector>

#include "broker/core.h"

namespace tarry {

/// The trashes that have outlived a queue, as a start finds them in the definitions.
class StoredTrashes {
 public:
  struct Trash {
    QueueId id;
    QueueIdentity identity;
    std::string value;  // of its definition
  };

  /// `directories` are in ascending order by the time of the first call.
  StoredTrashes(Core& core, const std::vector<QueueId>& directories)
      : core_(core), directories_(directories) {}

  void note_queue(QueueId id, const QueueIdentity& queue);
  void add(const std::vector<std::string>& parts, const FieldTable& table);
  /// A queue makes a trash of its own only after the stored one has ended, empty, but a crash can
  /// undo that end. This erases such definitions and returns their ids.
  std::vector<QueueId> erase_replaced(DefinitionBatch& batch);
  /// Opens those of this shard, on which it must run.
  void open_on(size_t shard, std::vector<std::pair<Origin, QueueId>>& origins);
  const std::vector<Trash>& all() const { return trashes_; }

 private:
  Core& core_;
  const std::vector<QueueId>& directories_;
  std::vector<Trash> trashes_;
  std::set<std::pair<std::string, std::string>> with_own_trash_;  // vhosts and names of queues
};

}  // namespace tarry
