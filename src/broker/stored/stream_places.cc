#include "broker/stored/stream_places.h"

#include <cstdlib>

#include "broker/moves/redrives.h"
#include "broker/stored/definition_codec.h"

namespace tarry {

void StoredPlaces::note_queue(QueueId id, const QueueIdentity& identity, const QueueEntry& entry) {
  if (places_.empty()) return;
  if (identity.type == QueueType::stream) streams_.insert(id);
  if (entry.stream_source()) fed_queues_.insert(std::to_string(id.value));
}

void StoredPlaces::erase_unused(const Redrives& redrives, DefinitionBatch& batch) {
  const auto is_used = [&](const StreamPlace& place) {
    if (place.kind == StreamPlace::Kind::feed) return fed_queues_.contains(place.name);
    if (place.kind != StreamPlace::Kind::replay) return true;
    const auto replay = redrives.find(std::strtoull(place.name.c_str(), nullptr, 10));
    return replay && replay->state == "running";
  };
  for (auto& of_stream : places_) {
    std::erase_if(of_stream.second, [&](const StreamPlace& place) {
      if (streams_.contains(of_stream.first) && is_used(place)) return false;
      batch.erases.push_back(definition::place_key(of_stream.first, place));
      return true;
    });
  }
}

std::vector<StreamPlace> StoredPlaces::take(QueueId queue) {
  const auto found = places_.find(queue);
  return found == places_.end() ? std::vector<StreamPlace>() : std::move(found->second);
}

}  // namespace tarry
