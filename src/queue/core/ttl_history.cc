#include "tarrymq/queue/ttl_history.h"

namespace tarry {

void TtlHistory::change(uint64_t new_ttl_ms, uint32_t next_segment) {
  if (new_ttl_ms < ttl_ms && next_segment > first_segment()) {
    // If there is no room, the latest messages share the longer TTL of those before them.
    if (earlier.size() < kEarlierMax) earlier.push_back({.ttl_ms = ttl_ms});
    earlier.back().below_segment = next_segment;
  }
  std::erase_if(earlier, [&](const Earlier& one) { return one.ttl_ms <= new_ttl_ms; });
  ttl_ms = new_ttl_ms;
}

}  // namespace tarry
