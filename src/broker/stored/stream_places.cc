#include "broker/stored/stream_places.h"

#include <algorithm>
#include <cstdlib>

#include "broker/moves/redrives.h"
#include "broker/stored/definition_codec.h"
#include "tarrymq/runtime/log.h"

namespace tarry {

void StoredPlaces::note_queue(QueueId id, const QueueIdentity& identity, const QueueEntry& entry) {
  if (identity.type == QueueType::stream) streams_.insert(id);
  if (!places_.empty() && entry.stream_source()) fed_queues_.insert(std::to_string(id.value));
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

/// No fixed jump would do: a backup can be months old, and can be restored twice. The clock counts
/// faster than a stream grows, and stays below 2^53, which JSON readers keep exact, until 2096.
void StoredPlaces::leave_out_lost_offsets(WallTime now, DefinitionBatch& batch) {
  constexpr uint64_t k2025Ms = 1'735'689'600'000, kOffsetsPerMs = 4000;
  constexpr uint64_t kJumpWithoutClock = 2'000'000'000;
  if (streams_.empty()) return;
  const uint64_t by_clock = (std::max<uint64_t>(now.floor_ms(), k2025Ms) - k2025Ms) * kOffsetsPerMs;
  for (const QueueId stream : streams_) {
    std::vector<StreamPlace>& places = places_[stream];
    const auto found = std::ranges::find(places, StreamPlace::Kind::end, &StreamPlace::kind);
    StreamPlace& end = found == places.end() ? places.emplace_back() : *found;
    end.offset = by_clock > end.offset ? by_clock : end.offset + kJumpWithoutClock;
    batch.puts.emplace_back(definition::place_key(stream, end), definition::value_of(end));
  }
  log_for("broker")->warn(
      "this data may lack later messages, so the offsets of all streams continue at {} or above",
      by_clock);
}

std::vector<StreamPlace> StoredPlaces::take(QueueId queue) {
  const auto found = places_.find(queue);
  return found == places_.end() ? std::vector<StreamPlace>() : std::move(found->second);
}

}  // namespace tarry
