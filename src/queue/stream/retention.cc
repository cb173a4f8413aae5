#include "queue/stream/retention.h"

#include <algorithm>

#include "queue/shard/queue_shard_impl.h"

namespace tarry {
namespace {

// The lag costs a look at every reader.
constexpr uint64_t kLagMs = 250;
constexpr uint64_t kOvertakenWarningMs = 10'000;

}  // namespace

uint64_t Retention::drop(size_t stretches) {
  if (stretches == 0) return 0;
  StreamLog& log = contents_.log();
  const uint64_t first = log.stretches()[stretches].first_offset, left = log.count_from(first);
  const auto overtake = [&](uint64_t offset, KeptPlace* place, std::string_view tag) {
    const uint64_t missed = log.count_from(offset) - left;
    if (missed == 0) return;
    queue_.counts.add(Figure::overtaken, missed);
    queue_.figures().set(Figure::overtaken_ms, queue_.now_ms());
    if (place) places_.note_missed(*place, missed);
    if (queue_.now_ms() < next_warning_ms_) return;
    next_warning_ms_ = queue_.now_ms() + kOvertakenWarningMs;
    queue_.home.impl().log->warn(
        "{}: {} was overtaken by retention and misses {} messages; it continues at offset {}, and "
        "the metrics count further losses",
        queue_.label(), place ? place->label() : "consumer '" + std::string(tag) + "'", missed,
        first);
  };
  for (StreamConsumer& reader : readers_.all()) {
    if (!reader.active || reader.cursor.offset >= first) continue;
    overtake(reader.cursor.offset, reader.place, reader.request.tag);
    reader.cursor = {first, reader.cursor.from_ms};
  }
  for (auto& [key, place] : places_.all()) {
    if (place.kind == StreamPlaces::Kind::replay || place.offset >= first) continue;
    if (place.consumers.empty()) overtake(place.offset, &place, {});
    places_.move(place, first);
  }
  const uint64_t dropped = log.count_from(0) - left;
  log.drop(stretches);
  return dropped;
}

void Retention::end_turn() {
  drop(contents_.count_expired());
  if (queue_.now_ms() < next_lag_ms_) {
    if (!lag_timer_.scheduled()) queue_.schedule_at(lag_timer_, next_lag_ms_);
    return;
  }
  next_lag_ms_ = queue_.now_ms() + kLagMs;
  uint64_t slowest = UINT64_MAX, missed = 0;
  for (const StreamConsumer& reader : readers_.all()) {
    if (reader.active) slowest = std::min(slowest, reader.cursor.offset);
  }
  for (const auto& [key, place] : places_.all()) {
    if (place.kind == StreamPlaces::Kind::replay) continue;
    slowest = std::min(slowest, place.offset);
    missed += place.missed();
  }
  queue_.figures().set(Figure::missed, missed);
  queue_.figures().set(Figure::reader_lag, contents_.log().count_from(slowest));
}

}  // namespace tarry
