#pragma once

#include <map>
#include <set>
#include <string>
#include <vector>

#include "broker/core.h"
#include "tarrymq/queue/stream.h"

namespace tarry {

/// Holds the stored places of streams during a start, and finds those that are still needed.
class StoredPlaces {
 public:
  void add(QueueId stream, StreamPlace place) { places_[stream].push_back(std::move(place)); }
  /// Call this for each queue that comes back.
  void note_queue(QueueId id, const QueueIdentity& identity, const QueueEntry& entry);
  /// Erases the places of streams and fed queues that are gone, and of replays that have ended.
  void erase_unused(const Redrives& redrives, DefinitionBatch& batch);
  /// Moves the end of each stream past all offsets that a lost, later state may have given.
  void leave_out_lost_offsets(WallTime now, DefinitionBatch& batch);
  /// Several threads may call this, each for its own queues.
  std::vector<StreamPlace> take(QueueId queue);

 private:
  std::map<QueueId, std::vector<StreamPlace>> places_;
  std::set<QueueId> streams_;
  std::set<std::string> fed_queues_;  // their ids, as the names of places have them
};

}  // namespace tarry
